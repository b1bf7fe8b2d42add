import { type Codec, list, section, struct, varint } from "../codec/codec.ts";
import type { MemoryBudget, Reservation } from "../memory-budget.ts";
import type { NodeId } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import { endpoint, type Endpoint, type EndpointName } from "./endpoint.ts";
import { type CallResult, type Rpc, traceCall, type TracedCall } from "./rpc.ts";

/**
 * Batches: the requests that one iteration of the event loop makes to one peer share a call. A lone request is a batch
 * of one, and waits for no other.
 *
 * The peer handles each request on its own, and responds in parts, each with the responses that are ready by then. So
 * a request that waits for the disk delays no other. Parts can be lost, repeated or reordered like any message, so each
 * response names its request by its index.
 */
export interface BatchEndpoint<Request, Response> extends Endpoint<readonly Request[], Part<Response>> {
  /** The endpoint for one request. Only peers whose protocol lacks the batch use it (node/migrations/protocols.ts). */
  readonly single: Endpoint<Request, Response>;
}

type Part<Response> = readonly IndexedResponse<Response>[];

interface IndexedResponse<Response> {
  readonly index: number;
  readonly response: Response;
}

export const MAX_BATCH_REQUESTS = 64;
/**
 * A larger request is a batch of its own, and a larger response a part of its own. The others thus travel in small
 * messages, which overtake large ones (frames.ts).
 */
export const MAX_PART_BYTES = 32 * 1024;

/** @param codecs for one request and response in the batch, if they have changed since `single` */
export function batchOf<Request, Response>(
  name: EndpointName,
  single: Endpoint<Request, Response>,
  codecs: Pick<Endpoint<Request, Response>, "request" | "response"> = single,
): BatchEndpoint<Request, Response> {
  const part: Codec<Part<Response>> = list(
    struct({ index: varint, response: section(codecs.response) }),
    MAX_BATCH_REQUESTS,
  );
  return {
    ...endpoint(name, list(section(codecs.request), MAX_BATCH_REQUESTS), part, single.priority),
    single,
  };
}

/** See `CallResult`. */
export interface BatchResult<Response> {
  readonly status: CallResult<Response>["status"];
  readonly response?: Response | undefined;
}

interface Caller<Response> {
  readonly traced: TracedCall | undefined;
  readonly resolve: (result: BatchResult<Response>) => void;
}

interface Batch<Request, Response> {
  readonly requests: Request[];
  /** By index. Undefined once the request has its result. */
  readonly callers: (Caller<Response> | undefined)[];
  /** The latest of the requests' deadlines. */
  deadlineMs: number;
  bytes: number;
}

type BatcherDeps = Pick<Runtime, "clock" | "timers"> & { readonly rpc: Rpc };

/** Gathers the requests to one endpoint. */
export class Batcher<Request, Response> {
  readonly #endpoint: BatchEndpoint<Request, Response>;
  readonly #deps: BatcherDeps;
  #unsent = new Map<NodeId, Batch<Request, Response>>();
  #isFlushScheduled = false;

  constructor(batchEndpoint: BatchEndpoint<Request, Response>, deps: BatcherDeps) {
    this.#endpoint = batchEndpoint;
    this.#deps = deps;
  }

  /**
   * Like `Rpc.call`, but a request that gets no response ends at the latest deadline of its batch, so the caller must
   * observe its own.
   * @param deadlineMs on the monotonic clock
   * @param calls see `CallOptions`
   */
  call(
    to: NodeId,
    request: Request,
    deadlineMs: number,
    calls?: TracedCall[],
  ): Promise<BatchResult<Response>> {
    const { rpc, clock, timers } = this.#deps;
    if (!rpc.hasEndpoint(to, this.#endpoint)) {
      const timeoutMs = deadlineMs - clock.monotonicMs();
      return rpc.call(to, this.#endpoint.single, request, { timeoutMs, calls });
    }
    return new Promise((resolve) => {
      const bytes = this.#endpoint.single.request.maxBytes(request);
      let batch = this.#unsent.get(to);
      if (batch && (batch.requests.length === MAX_BATCH_REQUESTS || batch.bytes + bytes > MAX_PART_BYTES)) {
        void this.#send(to, batch);
        batch = undefined;
      }
      if (batch === undefined)
        this.#unsent.set(to, (batch = { requests: [], callers: [], deadlineMs, bytes: 0 }));
      batch.requests.push(request);
      batch.bytes += bytes;
      batch.callers.push({ traced: traceCall(calls, to, clock), resolve });
      batch.deadlineMs = Math.max(batch.deadlineMs, deadlineMs);
      if (this.#isFlushScheduled) return;
      this.#isFlushScheduled = true;
      timers.soon(this.#flush);
    });
  }

  readonly #flush = (): void => {
    const batches = this.#unsent;
    this.#unsent = new Map();
    this.#isFlushScheduled = false;
    for (const [to, batch] of batches) void this.#send(to, batch);
    this.#deps.rpc.flush();
  };

  async #send(to: NodeId, { requests, callers, deadlineMs }: Batch<Request, Response>): Promise<void> {
    const { rpc, clock } = this.#deps;
    const onPart = (part: Part<Response>): number => {
      const answeredMs = clock.monotonicMs();
      let answered = 0;
      for (const { index, response } of part) {
        const caller = callers[index];
        if (caller === undefined) continue;
        callers[index] = undefined;
        answered += 1;
        if (caller.traced !== undefined) caller.traced.answeredMs = answeredMs;
        caller.resolve({ status: "ok", response });
      }
      return answered;
    };
    const options = { timeoutMs: deadlineMs - clock.monotonicMs(), batch: { size: requests.length, onPart } };
    const { status } = await rpc.call(to, this.#endpoint, requests, options);
    for (const caller of callers) caller?.resolve({ status });
  }
}

/** Like `Rpc.onResponse`, but the listener gets the responses one by one. */
export function onEachResponse<Request, Response>(
  batchEndpoint: BatchEndpoint<Request, Response>,
  listener: (response: Response, from: NodeId) => void,
  rpc: Rpc,
): void {
  rpc.onResponse(batchEndpoint.single, listener);
  rpc.onResponse(batchEndpoint, (part, from) => part.forEach(({ response }) => listener(response, from)));
}

/** Like `Rpc.handle`, but the handler gets the requests one by one, each with its own reservation, and must not reject. */
export function handleBatches<Request, Response>(
  batchEndpoint: BatchEndpoint<Request, Response>,
  handler: NoInfer<(request: Request, from: NodeId, reservation: Reservation) => Promise<Response>>,
  { rpc, timers, budget }: Omit<BatcherDeps, "clock"> & { readonly budget: MemoryBudget },
): void {
  rpc.handle(batchEndpoint.single, handler);
  rpc.handle(batchEndpoint, (requests, from, _, sendPart) => {
    const { promise: lastPart, resolve } = Promise.withResolvers<Part<Response>>();
    let ready: IndexedResponse<Response>[] = [];
    let reservations: Reservation[] = [];
    let [bytes, remaining] = [0, requests.length];
    // From here on, the message is charged to the budget in place of the responses.
    const takePart = (): Part<Response> => {
      const part = ready;
      for (const reservation of reservations) reservation.release();
      [ready, reservations, bytes] = [[], [], 0];
      return part;
    };
    const flush = (): void => {
      if (ready.length === 0) return;
      sendPart(takePart());
      rpc.flush();
    };
    const add = (index: number, response: Response, reservation: Reservation): void => {
      const responseBytes = batchEndpoint.single.response.maxBytes(response);
      if (bytes > 0 && bytes + responseBytes > MAX_PART_BYTES) sendPart(takePart());
      ready.push({ index, response });
      reservations.push(reservation);
      bytes += responseBytes;
      remaining -= 1;
      if (remaining === 0) resolve(takePart());
      else if (ready.length === 1) timers.soon(flush);
    };
    requests.forEach((request, index) => {
      const reservation = budget.createReservation();
      void handler(request, from, reservation).then((response) => add(index, response, reservation));
    });
    return requests.length === 0 ? [] : lastPart;
  });
}
