import { encodeUtf8 } from "../../node/core/codec/bytes.ts";
import type { Coordinator } from "../../node/core/coordinator/coordinator.ts";
import type { BucketKey } from "../../node/core/coordinator/types.ts";
import { entityTag } from "../../node/core/version/context.ts";
import { decodeContext } from "../../node/http/params.ts";
import { encodeWriteContext } from "../../node/http/responses.ts";
import { noOptions } from "../support/virtual/coordinator-harness.ts";
import { simulatedHash } from "../support/virtual/world/simulated-hash.ts";
import {
  EAST,
  type Fault,
  type History,
  isAcknowledged,
  isOtherRequest,
  readsFirst,
  type Request,
  type Run,
  type Step,
  STEP_MS,
  timeAfter,
  WAIT_MS,
  WEST,
} from "./history.ts";
import { Key, type Outcome, type Replica, type Result } from "./key.ts";
import { type Bucket, MAX_AGE_MS, operationOf, RENEWED_TTL_MS, TTL_MS, valueOf } from "./workloads.ts";

/** Sends the requests of a history, and records what its clients see. */

export type Values = readonly string[];

export interface Observation {
  /** What gets return outside the fault: for a request's context or ETag, after each step, and at last after the TTL. */
  readonly reads: readonly Values[];
  /** What gets return during the fault, for a request's context or ETag. */
  readonly readsInFault: readonly Values[];
  /** The response to the last attempt of each request. */
  readonly responses: ReadonlyMap<Request, Result>;
  /** For each step, what its side shows afterwards, and the response if it is an attempt. */
  readonly steps: readonly { readonly values: Values; readonly result: Result | undefined }[];
}

export interface PlayOptions {
  /** Lets both sides share one replica, as if the fault had no effect. */
  readonly ignoresFault?: boolean;
  /** What a put writes instead of its name. */
  readonly bodies?: ReadonlyMap<Request, string> | undefined;
}

/** What a client knows of its request. */
interface Call {
  readonly stampMs: number;
  /** The response that has its context or ETag. */
  readonly source: Outcome | undefined;
  latest?: Outcome;
  response?: Outcome | undefined;
  /** By attempt, the replica on which a get just after it runs. */
  readonly after: { readonly replica: Replica; readonly atMs: number }[];
}

const ASIDE = 2;

export class Player {
  readonly bucket: Bucket;
  readonly #key: Key;

  constructor(bucket: Bucket) {
    this.bucket = bucket;
    this.#key = new Key(bucket);
  }

  async play(history: History, { ignoresFault = false, bodies }: PlayOptions = {}): Promise<Observation> {
    const key = this.#key;
    const sides = [key.begin()];
    const calls = new Map<Request, Call>();
    const [reads, readsInFault]: [Values[], Values[]] = [[], []];
    const steps: Observation["steps"][number][] = [];
    let fault: Fault = "none";
    const splitMs = history.find(({ kind }) => kind === "split")?.atMs ?? Infinity;
    let isFaultOver = splitMs === Infinity;

    const begin = async (step: Extract<Step, { request: Request }>, replica: Replica): Promise<Call> => {
      const { request, atMs } = step;
      const earlier = request.source && calls.get(request.source.of)!;
      const afterAttempt = request.source?.afterAttempt;
      let source = afterAttempt === undefined ? earlier?.response : undefined;
      if (source === undefined && readsFirst(request)) {
        const at = earlier?.after[afterAttempt!] ?? { replica, atMs };
        source = await this.#get(at.replica, at.atMs);
        (isFaultOver || splitMs > atMs ? reads : readsInFault).push(this.#values(at.replica, at.atMs));
      }
      const call = { stampMs: atMs + (request.clockMs ?? 0), source, after: [] };
      calls.set(request, call);
      return call;
    };

    for (const step of history) {
      const side = "side" in step && fault !== "none" ? step.side : WEST;
      let result: Result | undefined;
      if (step.kind === "split") {
        sides[EAST] = sides[ASIDE] = sides[WEST]!;
        if (!ignoresFault) fault = step.fault;
      } else if (step.kind === "heal") {
        if (fault !== "none") sides[WEST] = key.heal(sides[WEST]!, sides[EAST]!);
        [fault, isFaultOver] = ["none", true];
      } else if ("request" in step) {
        const call = calls.get(step.request) ?? (await begin(step, sides[side]!));
        if (step.kind === "run") {
          const { role } = step;
          if (role !== "skip" && role !== "copy") {
            const at = role === "aside" ? ASIDE : side;
            const isCutOff = fault === "node" && at === WEST && role === undefined;
            call.latest = await this.#write(sides[at]!, step, call, { side: at, isCutOff, bodies });
            [sides[at], result] = [call.latest.replica, call.latest.result];
          }
          if (role === "copy" || role === "aside")
            sides[side] = key.receive(sides[side]!, call.latest!.replica);
          if (isAcknowledged(step)) call.response = call.latest;
          call.after[step.attempt] = { replica: sides[side]!, atMs: step.atMs };
        }
      }
      const values = this.#values(sides[side]!, step.atMs + (step.kind === "wait" ? WAIT_MS : 0));
      steps.push({ values, result });
      // The oracle's own steps lie between the others, and no get follows them.
      if (isFaultOver && step.atMs % STEP_MS === 0) reads.push(values);
    }
    reads.push(this.#values(sides[WEST]!, timeAfter(history) + WAIT_MS));
    const responses = new Map<Request, Result>();
    for (const [request, { response }] of calls)
      if (response !== undefined) responses.set(request, response.result!);
    return { reads, readsInFault, responses, steps };
  }

  /** Only a wait outlasts a TTL, so the steps between waits can share a result. */
  #values(replica: Replica, atMs: number): Values {
    return this.#key.values(replica, atMs - (atMs % WAIT_MS));
  }

  #get(replica: Replica, nowMs: number): Outcome | Promise<Outcome> {
    return this.#key.run(
      replica,
      `get ${nowMs % 1e5}`,
      { side: WEST, nowMs, isCutOff: false },
      (coordinator) => coordinator.get({ ...this.#key.name, options: noOptions, requestId: "" }),
    );
  }

  #write(
    replica: Replica,
    { request, attempt: number, role, atMs: nowMs }: Run,
    { stampMs, source }: Call,
    { side, isCutOff, bodies }: { side: number; isCutOff: boolean } & Pick<PlayOptions, "bodies">,
  ): Outcome | Promise<Outcome> {
    const { name, op, clockMs = 0 } = request;
    const requestId = isOtherRequest(role) ? `${name}${number}` : name;
    const attempt = role === undefined ? number : 1;
    const firstSentMs =
      role === "anew" ? nowMs + clockMs : stampMs + Number(role === "after") - Number(role === "before");
    const body = bodies?.get(request);
    const options = role !== undefined && nowMs - firstSentMs >= WAIT_MS ? PATIENT : noOptions;
    const times = `${nowMs % 1e5} ${firstSentMs % 1e5} ${options.timeoutMs}`;
    const action = `${requestId} ${op} ${attempt} ${side} ${times} ${source?.id} ${isCutOff} ${body}`;
    return this.#key.run(replica, action, { side, nowMs, isCutOff }, (coordinator: Coordinator) => {
      const { method, sends, expires, update } = operationOf(request);
      const read = source?.result;
      const context =
        sends === "none" ? NONE : sends === "context" ? contextOf(this.#key.name, read!) : undefined;
      const timeToLive = expires && { ttlMs: TTL_MS, maxAgeMs: MAX_AGE_MS };
      const fields = {
        ...this.#key.name,
        options,
        requestId,
        attempt,
        firstSentMs,
        context,
        timeToLive,
      };
      if (method === "renew") return coordinator.renew({ ...fields, ttlMs: RENEWED_TTL_MS });
      if (method === "update") return coordinator.update({ ...fields, operations: [update!(name)] });
      const etags =
        sends === "etag" && read?.kind === "read" ? [entityTag(read.siblings, simulatedHash)] : undefined;
      const write = { ...fields, ...(etags && { precondition: { kind: "matches" as const, etags } }) };
      if (method === "delete") return coordinator.delete(write);
      const value = encodeUtf8(body ?? valueOf(this.bucket, name));
      return coordinator.put({ ...write, value, contentType: "application/json" });
    });
  }
}

const NONE = new Uint8Array(0);

/** A run that takes the place of a retry must not be refused as a late first attempt. */
const PATIENT = { ...noOptions, timeoutMs: 2 * WAIT_MS };

/** What an HTTP client sends back. If the response has no context, it sends none, and so overwrites. */
function contextOf(name: BucketKey, result: Result): Uint8Array | undefined {
  if (result.kind !== "written") return "context" in result ? result.context : undefined;
  const header = encodeWriteContext(name, result.context);
  return header === undefined ? undefined : decodeContext(header, "context");
}
