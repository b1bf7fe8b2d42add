/** What the web console needs from the node that serves it, beyond the public APIs. */

export const CONSOLE_TIME_PATH = "/console/time";

export interface ConsoleTime {
  /** Cluster time in Unix milliseconds. */
  readonly nowMs: number;
  /** The node refuses a write that arrives more than this many milliseconds after it was first sent. */
  readonly lateAfterMs: number;
}
