import { context, propagation } from "@opentelemetry/api";
import { type AttemptLimits, AttemptTimer } from "./attempt-timer.ts";
import {
  type HttpConnections,
  type HttpResponse,
  mergeHeaders,
  type TlsOptions,
  TransportError,
} from "./http.ts";
import { CallQueue, type QueuedRequest } from "./queue.ts";
import { SILENT_MS, Stream, type StreamRequest } from "./stream.ts";

/**
 * What outlasts a single stream to an endpoint: its replacement, the fallback to plain requests, and the window. These
 * are rules 22 to 24 and 26 of docs/clients.md.
 */

/** It counts as crowded, so that a fleet that is starting opens one stream each, and not one to every node. */
const FIRST_WINDOW = 4;
/** Under a smaller window, the cluster is crowded. */
const CROWDED_WINDOW = 8;
/** Calls go on to the next endpoint when one has this many. */
const FULL_ATTEMPTS = 32;
const REFUSED_MS = 60_000;
const BRIEFLY_REFUSED_MS = 1_000;
/** Bounds memory as the addresses in the routing table change. */
const MAX_CHANNELS = 1_024;
const MAX_HEAD_LENGTH = 65_535;

type Headers = Readonly<Record<string, string>>;

interface ChannelsOptions extends Pick<TlsOptions, "ca"> {
  /** For the fallback. */
  readonly connections: HttpConnections;
  readonly queueTimeoutMs: number;
}

interface Shared extends ChannelsOptions {
  /** Includes those that are waiting for their last responses. */
  readonly streams: Set<Stream>;
  isClosed: boolean;
}

/** The channels of one client. */
export class Channels {
  readonly #shared: Shared;
  readonly #byEndpoint = new Map<string, Channel>();

  constructor(options: ChannelsOptions) {
    this.#shared = { ...options, streams: new Set(), isClosed: false };
  }

  get(endpoint: string): Channel {
    let channel = this.#byEndpoint.get(endpoint);
    if (channel !== undefined) return channel;
    channel = new Channel(endpoint, this.#shared);
    this.#byEndpoint.set(endpoint, channel);
    if (this.#byEndpoint.size > MAX_CHANNELS) this.#byEndpoint.delete(this.#byEndpoint.keys().next().value!);
    return channel;
  }

  /** In-flight and later requests fail. */
  close(): void {
    this.#shared.isClosed = true;
    for (const stream of this.#shared.streams) stream.close();
  }
}

/** The way to one endpoint for the attempts that fit into a stream. */
export class Channel {
  /** When anything has last come from the endpoint. */
  heardMs = -Infinity;
  readonly #endpoint: string;
  readonly #shared: Shared;
  /** Each kind has the whole window, as in the node's admission control, so that slow writes block no read. */
  readonly #reads: CallQueue;
  readonly #writes: CallQueue;
  readonly #latency = {};
  /** The latest stream, and what it was opened with. */
  #current:
    | { readonly stream: Stream; readonly login: string | undefined; readonly ca: string | undefined }
    | undefined;
  /** When the first request since `heardMs` was made. It is not later than that if there has been none. */
  #askedMs = -Infinity;
  #isPlain = false;
  #refusedUntilMs = 0;
  #hasGoneAway = false;

  constructor(endpoint: string, shared: Shared) {
    this.#endpoint = endpoint;
    this.#shared = shared;
    const limits = { maxConcurrency: FIRST_WINDOW, queueTimeoutMs: shared.queueTimeoutMs };
    this.#reads = new CallQueue(limits);
    this.#writes = new CallQueue(limits);
  }

  /** True from an upgrade that was refused or is overdue until a stream opens, for which no attempt waits meanwhile. */
  get isPlain(): boolean {
    return this.#isPlain;
  }

  /** Whether the endpoint has owed an answer for so long that it may be frozen. */
  get isSilent(): boolean {
    return this.#askedMs > this.heardMs && performance.now() - this.#askedMs >= SILENT_MS;
  }

  get isCrowded(): boolean {
    return this.#reads.limit < CROWDED_WINDOW;
  }

  windowFor({ method }: QueuedRequest): CallQueue {
    return method === "GET" || method === "HEAD" ? this.#reads : this.#writes;
  }

  /** Whether the next call should come here too, so that it can share a message. It answers `go away` once. */
  keepsCalls(request: QueuedRequest): boolean {
    const { limit, size } = this.windowFor(request);
    const hasGoneAway = this.#hasGoneAway;
    this.#hasGoneAway = false;
    return !hasGoneAway && !this.#isPlain && (this.isCrowded || size < Math.min(limit, FULL_ATTEMPTS));
  }

  /**
   * Waits for a place in the window. Rejects like `CallQueue.wait`, or with TransportError timeout if the endpoint is
   * frozen, or has been silent for the attempt's time.
   */
  async waitForWindow(request: QueuedRequest, limits: AttemptLimits, waitedMs: number): Promise<void> {
    const { turn, withdraw } = this.windowFor(request).wait(request, waitedMs);
    let sinceMs = performance.now();
    const timer = new AttemptTimer({ ...limits, signal: undefined }, (cause, message) => {
      if (cause === "frozen" || this.heardMs <= sinceMs)
        return withdraw(new TransportError("timeout", false, message));
      sinceMs = this.heardMs;
      timer.restart(sinceMs);
    });
    try {
      await turn;
    } finally {
      timer.stop();
    }
  }

  /**
   * Like `HttpConnections.send`, but the names of all headers must be in lowercase.
   *
   * @param own those of the request's headers that are the application's, which a proxy may need to see in an upgrade,
   *   or undefined if it must see them in each request
   */
  async send(request: StreamRequest, own: Headers | undefined): Promise<HttpResponse> {
    const { connections, isClosed } = this.#shared;
    const head = own && formatHead(request);
    // If the application's headers rule out every stream, none will ever raise the first window.
    if (head === undefined && !this.#current?.stream.isUsable) this.#isPlain = true;
    const stream =
      head === undefined || isClosed || request.signal?.aborted ? undefined : this.#streamFor(own!);
    const startedMs = performance.now();
    if (this.#askedMs <= this.heardMs) this.#askedMs = startedMs;
    const streamed = await stream?.send(head!, request);
    if (streamed !== undefined) return streamed;
    const timeoutMs = Math.max(1, request.timeoutMs - (performance.now() - startedMs));
    const response = await connections.send({ ...request, timeoutMs });
    this.heardMs = performance.now();
    // An endpoint that answers this, but not the earlier upgrade, is not merely slow.
    if (this.#isPlain) this.#setWindow(Infinity);
    return response;
  }

  #setWindow(size: number): void {
    this.#reads.limit = this.#writes.limit = size;
  }

  /** Opens a stream if it is time to. Returns undefined while attempts are plain requests. */
  #streamFor(headers: Headers): Stream | undefined {
    const ca = typeof this.#shared.ca === "function" ? this.#shared.ca() : this.#shared.ca;
    const login = headers["authorization"];
    const current = this.#current;
    const isSame = current !== undefined && current.login === login && current.ca === ca;
    if (!isSame) [this.#isPlain, this.#refusedUntilMs] = [false, 0];
    if (!isSame || (!current.stream.isUsable && performance.now() >= this.#refusedUntilMs)) {
      current?.stream.retire();
      this.#current = { stream: this.#open(headers, ca), login, ca };
    }
    return this.#isPlain ? undefined : this.#current!.stream;
  }

  #open(headers: Headers, ca: string | undefined): Stream {
    const isCurrent = (): boolean => this.#current?.stream === stream;
    const stream: Stream = new Stream({
      endpoint: this.#endpoint,
      ca,
      headers,
      latency: this.#latency,
      isBusy: () => this.#reads.size + this.#writes.size > 0,
      onMessage: () => (this.heardMs = performance.now()),
      onWindow: (size) => {
        if (!isCurrent()) return;
        this.#isPlain = false;
        this.#setWindow(size);
      },
      onGoAway: () => (this.#hasGoneAway ||= isCurrent()),
      onRefused: (status = 500) => {
        if (!isCurrent()) return;
        this.#isPlain = true;
        this.#refusedUntilMs = performance.now() + (status >= 500 ? BRIEFLY_REFUSED_MS : REFUSED_MS);
        this.#setWindow(Infinity);
      },
      onOverdue: () => (this.#isPlain ||= isCurrent()),
      onEnd: () => this.#shared.streams.delete(stream),
    });
    this.#shared.streams.add(stream);
    return stream;
  }
}

/** A name in lowercase, other than those that describe a connection. */
const FRAME_HEADER =
  /^(?!(?:host|content-length|transfer-encoding|expect|connection|upgrade|keep-alive)$)[\w!#$%&'*+.^`|~-]+$/;
const HEADER_VALUE = /^(?![\t ])[\t\x20-\x7e\x80-\xff]*$(?<![\t ])/;

/**
 * Adds the caller's trace, which OpenTelemetry's instrumentation of undici adds only to plain requests. Without an SDK
 * there is none. The application's own headers take precedence.
 */
function withTrace(headers: Headers): Headers {
  const trace: Record<string, string> = {};
  propagation.inject(context.active(), trace);
  return Object.keys(trace).length === 0 ? headers : mergeHeaders(trace, headers);
}

/** Returns undefined if a frame cannot hold the request. As a plain one, it works or gets the usual error. */
function formatHead(request: StreamRequest): string | undefined {
  const { method, path } = request;
  const headers = withTrace(request.headers);
  let head = `${method} ${path}`;
  if (!/^[!-~]+$/.test(path)) return undefined;
  for (const name in headers) {
    // It applies to every call of a stream, so only the upgrade has it.
    if (name === "authorization") continue;
    const value = headers[name];
    if (!FRAME_HEADER.test(name) || typeof value !== "string" || !HEADER_VALUE.test(value)) return undefined;
    head += `\n${name}:${value}`;
  }
  return head.length <= MAX_HEAD_LENGTH ? head : undefined;
}
