/** What the HTTP servers tell metrics and logs. Called once or twice a request, so it must be cheap. */
export interface HttpObserver {
  /**
   * A key-value request was answered. `durationMs` is the time from its complete head until the last byte of
   * the answer was handed over. A request that was shed on its socket comes without its id.
   */
  answered(method: string, status: number, durationMs: number, requestId?: string): void;
  /** A request was turned away before its body was read. */
  shed(reason: ShedReason): void;
  /** A client without credentials was let in. */
  letInAnonymously(): void;
  /** A request, or an operation of a batch, was refused because of who sent it. */
  denied(code: "unauthenticated" | "forbidden"): void;
  /** A connection to the client port was opened. */
  connected(): void;
  /** A connection was closed because of its input, or because there are too many. */
  connectionRefused(code: string): void;
  /** A handler threw an error. This is a bug, and is answered with 500. */
  handlerFailed(error: unknown, requestId: string): void;
}

export type ShedReason = "requests" | "delay" | "held_bytes" | "event_loop" | "pipeline";
