import type { Server } from "node:http";
import type { Socket } from "node:net";
import { type ConnectionState, connectionState } from "./connection-state.ts";
import type { HttpLimits } from "./http-limits.ts";
import type { HttpObserver } from "./http-observer.ts";

/**
 * The open connections of one port, never more than `max`.
 * Intuition: suppose that a server turned new clients away at its limit. Then one stranger could block it: it
 * only has to hold that many connections and send nothing. So the new client comes in, and the connection
 * that has been idle longest is closed.
 * Invariant: no connection is closed for another while the node works on its request. A client may have to
 * send its body or to read its answer. Its connection is closed only if none is idle.
 *
 * Nothing here is moved at each request. A map in the order of the requests makes the collector copy twice as
 * much. That cost a seventh more CPU for each get (docs/explanation/benchmarks.md).
 */
export class Connections {
  readonly #limits: HttpLimits;
  readonly #observer: Pick<HttpObserver, "connectionRefused">;
  readonly #open = new Set<Socket>();
  /** Those that were idle longest when all were last looked at. The next one to close is the last. */
  #idleLongest: Socket[] = [];
  #lookedMs = 0;

  /** `server` must not listen yet. */
  constructor(server: Server, limits: HttpLimits, observer: Pick<HttpObserver, "connectionRefused">) {
    this.#limits = limits;
    this.#observer = observer;
    server.on("connection", (socket) => this.#takeIn(socket));
    server.on("timeout", (socket) => this.#onTimeout(socket));
  }

  get size(): number {
    return this.#open.size;
  }

  all(): Iterable<Socket> {
    return this.#open;
  }

  #takeIn(socket: Socket): void {
    if (this.#open.size >= this.#limits.connectionsMax) {
      const other = this.#nextIdle() ?? this.#longestAwaited();
      this.#observer.connectionRefused("connections_max");
      (other ?? socket).destroy();
      if (other === undefined) return;
      this.#open.delete(other);
    }
    this.#open.add(socket);
    // This creates the state, so a new connection counts as heard now.
    const { leaving } = connectionState(socket);
    socket.once("close", () => {
      this.#open.delete(socket);
      // If an answer waits behind another one, Node does not tell it that the connection has closed.
      for (const gone of leaving.keys()) gone();
    });
  }

  /**
   * No byte went either way for as long as the socket allows (`answerTimeoutMs`, or less after `hurry`). If
   * the node still works on the request, the connection stays. Otherwise the client may be gone.
   */
  #onTimeout(socket: Socket): void {
    const state = connectionState(socket);
    const isHurried = socket.timeout === this.#limits.tightSilenceMs;
    if (isIdle(state)) {
      socket.destroy();
    } else if (awaitedSinceMs(state) === Infinity || (state.cutBody !== undefined && !isHurried)) {
      // For a body that does not come, Node has a timeout of its own. This one would not come again by
      // itself.
      socket.setTimeout(this.#limits.answerTimeoutMs);
    } else {
      this.#refuse(socket, isHurried ? "too_slow" : "answer_unread");
    }
  }

  /**
   * Call this often while clients make the node hold almost all that it may. A client that the node waits for
   * then has little time, and must not be silent. Otherwise a few such clients could shut out all others.
   */
  hurry(nowMs: number): void {
    const { tightTimeoutMs, tightSilenceMs } = this.#limits;
    for (const socket of this.#open) {
      const sinceMs = awaitedSinceMs(connectionState(socket));
      if (sinceMs === Infinity) continue;
      if (sinceMs <= nowMs - tightTimeoutMs) this.#refuse(socket, "too_slow");
      else if (socket.timeout !== tightSilenceMs) socket.setTimeout(tightSilenceMs);
    }
  }

  #refuse(socket: Socket, why: "too_slow" | "answer_unread"): void {
    const { cutBody } = connectionState(socket);
    this.#observer.connectionRefused(why);
    if (cutBody === undefined) socket.destroy();
    else cutBody("no_room");
  }

  #nextIdle(): Socket | undefined {
    for (let next = this.#idleLongest.pop(); next !== undefined; next = this.#idleLongest.pop()) {
      const state = connectionState(next);
      if (this.#open.has(next) && isIdle(state) && state.heardMs <= this.#lookedMs) return next;
    }
    this.#lookedMs = performance.now();
    const idle = [...this.#open].filter((socket) => isIdle(connectionState(socket)));
    // A look at all connections takes some milliseconds, so one look serves many new clients.
    this.#idleLongest = idle
      .sort((a, b) => connectionState(a).heardMs - connectionState(b).heardMs)
      .slice(0, Math.ceil(this.#limits.connectionsMax / 8))
      .reverse();
    return this.#idleLongest.pop();
  }

  #longestAwaited(): Socket | undefined {
    let longest: Socket | undefined;
    let sinceMs = Infinity;
    for (const socket of this.#open) {
      const awaitedMs = awaitedSinceMs(connectionState(socket));
      if (awaitedMs >= sinceMs) continue;
      longest = socket;
      sinceMs = awaitedMs;
    }
    return longest;
  }
}

/** Whether every request that came has its answer, and the client has taken it. */
function isIdle({ last, isAnswering }: ConnectionState): boolean {
  return !isAnswering && (last === undefined || last.response.writableFinished);
}

/**
 * Since when the node can do nothing until the client sends the rest of a body, or reads an answer. Infinity
 * if it does not wait for the client.
 */
function awaitedSinceMs({ last, isAnswering, cutBody, pipeline, leaving, heardMs }: ConnectionState): number {
  // A request whose body is still arriving has its place in the pipeline, too.
  if (pipeline.length > (cutBody === undefined ? 0 : 1)) return Infinity;
  if (cutBody !== undefined) return heardMs;
  const [leavingMs] = leaving.values();
  if (leavingMs !== undefined) return leavingMs;
  const isUntaken =
    isAnswering || (last !== undefined && last.response.writableEnded && !last.response.writableFinished);
  return isUntaken ? heardMs : Infinity;
}
