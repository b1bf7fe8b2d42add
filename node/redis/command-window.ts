import type { NodeBehind } from "./keys.ts";

const COMMANDS_MAX = 64;
/**
 * For a run of writes, while the node has little else to do. They share their syncs to disk, so each takes
 * less CPU. On a busy node more of them would only wait until their time is over.
 */
const WRITES_MAX = 256;
/** Of their arguments. Otherwise a pipeline of long values would take the room that its own writes need. */
const BYTES_MAX = 2 * 1024 * 1024;

/** The commands of one connection that have no answer yet. While it is full, the connection is not read. */
export class CommandWindow {
  readonly #admission: Pick<NodeBehind["admission"], "requests">;
  #commands = 0;
  #bytes = 0;
  /** Whether the last command writes one key, and has a short answer. */
  endsWithWrite = false;

  constructor(admission: Pick<NodeBehind["admission"], "requests">) {
    this.#admission = admission;
  }

  get isFull(): boolean {
    if (this.#bytes >= BYTES_MAX || this.#commands >= WRITES_MAX) return true;
    return this.#commands >= COMMANDS_MAX && !(this.endsWithWrite && this.#admission.requests() < WRITES_MAX);
  }

  enter(bytes: number): void {
    this.#commands += 1;
    this.#bytes += bytes;
    this.endsWithWrite = false;
  }

  leave(bytes: number): void {
    this.#commands -= 1;
    this.#bytes -= bytes;
  }
}
