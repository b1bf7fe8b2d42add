import { connect, type Socket } from "node:net";

/**
 * A minimal HTTP/1.1 client for load tests. The Node.js client would cost three times as much per request,
 * and the generator shares the machine with the nodes.
 *
 * It uses keep-alive connections with one request in flight on each. At its deadline a request is abandoned
 * and its connection closed, as HTTP clients do. If no connection is idle, a new one is opened up to a limit;
 * beyond that, requests are queued and the wait counts as latency.
 */

export type SendResult =
  | { readonly kind: "response"; readonly response: ResponseSummary }
  | { readonly kind: "timed_out" }
  | { readonly kind: "connection_failed" };

export interface LoadRequest {
  readonly node: number;
  /** The headers and body, one character per byte. */
  readonly text: string;
  /** On the performance.now() clock. Requests must be sent in deadline order. */
  readonly deadlineMs: number;
  readonly done: (result: SendResult) => void;
}

export interface SenderLimits {
  /** The maximum number of connections per node. */
  readonly maxConnections: number;
}

export class LoadSender {
  readonly #pools: readonly NodePool[];
  /** In deadline order. A finished request stays in the list until the sweep passes it. */
  #inFlight: PendingRequest[] = [];
  #firstInFlight = 0;

  constructor(baseUrls: readonly string[], limits: SenderLimits) {
    this.#pools = baseUrls.map((url) => new NodePool(new URL(url), limits));
  }

  send(request: LoadRequest): void {
    const pending: PendingRequest = { request, connection: undefined, settled: false };
    this.#inFlight.push(pending);
    this.#pools[request.node]!.send(pending);
  }

  /** Times out the requests that are past their deadline. Call it every few milliseconds. */
  sweep(nowMs: number): void {
    for (; this.#firstInFlight < this.#inFlight.length; this.#firstInFlight++) {
      const pending = this.#inFlight[this.#firstInFlight]!;
      if (!pending.settled && pending.request.deadlineMs > nowMs) break;
      if (!pending.settled) timeOut(pending);
    }
    if (this.#firstInFlight < this.#inFlight.length / 2) return;
    this.#inFlight = this.#inFlight.slice(this.#firstInFlight);
    this.#firstInFlight = 0;
  }

  get connections(): number {
    return this.#pools.reduce((sum, pool) => sum + pool.open, 0);
  }

  close(): void {
    for (const pool of this.#pools) pool.close();
  }
}

interface PendingRequest {
  readonly request: LoadRequest;
  connection: Connection | undefined;
  settled: boolean;
}

function settle(pending: PendingRequest, result: SendResult): void {
  if (pending.settled) return;
  pending.settled = true;
  pending.request.done(result);
}

function timeOut(pending: PendingRequest): void {
  settle(pending, { kind: "timed_out" });
  pending.connection?.drop();
}

class NodePool {
  readonly #url: URL;
  readonly #limits: SenderLimits;
  readonly #connections = new Set<Connection>();
  readonly #idle: Connection[] = [];
  #waiting: PendingRequest[] = [];

  constructor(url: URL, limits: SenderLimits) {
    this.#url = url;
    this.#limits = limits;
  }

  get open(): number {
    return this.#connections.size;
  }

  send(pending: PendingRequest): void {
    const connection = this.#idle.pop() ?? this.#openConnection();
    if (connection === undefined) this.#waiting.push(pending);
    else connection.send(pending);
  }

  close(): void {
    this.#waiting = [];
    for (const connection of this.#connections) connection.drop();
  }

  #openConnection(): Connection | undefined {
    if (this.#connections.size >= this.#limits.maxConnections) return undefined;
    const connection: Connection = new Connection(this.#url, {
      idle: () => this.#onIdle(connection),
      gone: () => this.#gone(connection),
    });
    this.#connections.add(connection);
    return connection;
  }

  #onIdle(connection: Connection): void {
    const next = this.#nextWaiting();
    if (next === undefined) this.#idle.push(connection);
    else connection.send(next);
  }

  #gone(connection: Connection): void {
    this.#connections.delete(connection);
    const index = this.#idle.indexOf(connection);
    if (index !== -1) this.#idle.splice(index, 1);
    const next = this.#nextWaiting();
    if (next !== undefined) this.send(next);
  }

  #nextWaiting(): PendingRequest | undefined {
    for (let next = this.#waiting.shift(); next !== undefined; next = this.#waiting.shift()) {
      if (!next.settled) return next;
    }
    return undefined;
  }
}

class Connection {
  readonly #socket: Socket;
  readonly #callbacks: { idle: () => void; gone: () => void };
  #pending: PendingRequest | undefined;
  #gone = false;

  constructor({ hostname, port }: URL, callbacks: { idle: () => void; gone: () => void }) {
    this.#callbacks = callbacks;
    const parser = new ResponseParser((response) => this.#onResponse(response));
    // The buffer can be reused for all reads, because no response bytes are retained after the callback.
    const buffer = Buffer.allocUnsafe(READ_BYTES);
    const onread = {
      buffer,
      callback: (length: number): boolean => {
        parser.push(buffer.subarray(0, length));
        return true;
      },
    };
    this.#socket = connect({ host: hostname, port: Number(port), noDelay: true, onread });
    this.#socket.on("error", () => this.drop());
    this.#socket.on("close", () => this.drop());
  }

  send(pending: PendingRequest): void {
    this.#pending = pending;
    pending.connection = this;
    this.#socket.write(pending.request.text, "latin1");
  }

  drop(): void {
    if (this.#gone) return;
    this.#gone = true;
    this.#socket.destroy();
    if (this.#pending !== undefined) settle(this.#pending, { kind: "connection_failed" });
    this.#callbacks.gone();
  }

  #onResponse(response: ResponseSummary): void {
    const pending = this.#pending;
    if (pending === undefined) throw new Error("a node sent an unsolicited response");
    this.#pending = undefined;
    pending.connection = undefined;
    settle(pending, { kind: "response", response });
    if (response.closes) this.drop();
    else this.#callbacks.idle();
  }
}

const READ_BYTES = 4_096;

/**
 * The parts of a response that a load test counts. The parser supports only what a node's client port sends,
 * a Content-Length or no body, and throws on anything else, such as chunked encoding.
 */
export interface ResponseSummary {
  readonly status: number;
  readonly retryAfter: boolean;
  /** Whether the server closes the connection after this response. */
  readonly closes: boolean;
}

export class ResponseParser {
  readonly #onResponse: (response: ResponseSummary) => void;
  #rest: Buffer | undefined;
  #bodyRemaining = 0;
  #response: ResponseSummary | undefined;

  constructor(onResponse: (response: ResponseSummary) => void) {
    this.#onResponse = onResponse;
  }

  /** The caller may overwrite the bytes afterward. */
  push(received: Buffer): void {
    const chunk = this.#rest === undefined ? received : Buffer.concat([this.#rest, received]);
    this.#rest = undefined;
    let at = 0;
    while (at < chunk.length || this.#response !== undefined) {
      if (this.#response === undefined) {
        const end = chunk.indexOf("\r\n\r\n", at, "latin1");
        if (end === -1) {
          this.#rest = Buffer.from(chunk.subarray(at));
          return;
        }
        this.#readHead(chunk.toString("latin1", at, end));
        at = end + 4;
      }
      const skipped = Math.min(this.#bodyRemaining, chunk.length - at);
      at += skipped;
      this.#bodyRemaining -= skipped;
      if (this.#bodyRemaining > 0) return;
      const response = this.#response!;
      this.#response = undefined;
      this.#onResponse(response);
    }
  }

  #readHead(head: string): void {
    if (!head.startsWith("HTTP/1.1 ")) throw new Error(`not an HTTP/1.1 response: ${head.slice(0, 80)}`);
    if (/\r\ntransfer-encoding:/i.test(head))
      throw new Error("unexpected chunked response; nodes never send one");
    const status = Number(head.slice(9, 12));
    const length = /\r\ncontent-length: *(\d+)/i.exec(head)?.[1];
    this.#bodyRemaining = status === 204 ? 0 : Number(length ?? 0);
    this.#response = {
      status,
      retryAfter: /\r\nretry-after:/i.test(head),
      closes: /\r\nconnection: *close/i.test(head),
    };
  }
}

/**
 * Puts always write new keys, so that no run creates siblings. Gets read keys that were written before the
 * measurement. Every request passes its deadline to the node.
 */
export type Workload = "put" | "get" | "mixed";

export const WORKLOADS: readonly Workload[] = ["put", "get", "mixed"];

export interface RequestTextOptions {
  readonly workload: Workload;
  readonly valueBytes: number;
  readonly deadlineMs: number;
  /** The number of keys that `preload` writes for gets. */
  readonly keys: number;
  /** Uniform in [0, 1). */
  readonly random: () => number;
}

/** Shared by all runs in this process, because successive rounds use the same cluster. */
let keysWritten = 0;

export class RequestBuilder {
  readonly #options: RequestTextOptions;
  readonly #putTail: string;
  readonly #getTail: string;

  constructor(options: RequestTextOptions) {
    this.#options = options;
    const { deadlineMs, valueBytes } = options;
    this.#getTail = `?timeout_ms=${deadlineMs} HTTP/1.1\r\nHost: localhost\r\n`;
    this.#putTail = `${this.#getTail}Content-Length: ${valueBytes}\r\n\r\n${"x".repeat(valueBytes)}`;
    this.#getTail += "\r\n";
  }

  /** Builds the put that writes key number `index` for later gets. */
  preload(index: number): string {
    return `PUT /v1/kv/overload/read-${index}${this.#putTail}`;
  }

  next(): string {
    const { workload, random, keys } = this.#options;
    const puts = workload === "put" || (workload === "mixed" && random() < 0.5);
    if (puts) return `PUT /v1/kv/overload/put-${keysWritten++}${this.#putTail}`;
    return `GET /v1/kv/overload/read-${Math.floor(random() * keys)}${this.#getTail}`;
  }
}
