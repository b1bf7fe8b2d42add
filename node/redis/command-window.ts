const COMMANDS_MAX = 64;
/**
 * For a run of writes, while they are quick. They share their syncs to disk, so each takes less CPU. On a
 * busy node more of them would only wait until their time is over.
 */
const WRITES_MAX = 256;
/** A quarter of the time that a command has (keys.ts). */
const QUICK_MS = 200;
/** Of their arguments. Otherwise a pipeline of long values would take the room that its own writes need. */
const BYTES_MAX = 2 * 1024 * 1024;

/** The commands of one connection that have no answer yet. While it is full, the connection is not read. */
export class CommandWindow {
  /** Each quick answer adds to it, and a slow one halves it. */
  #writesMax = COMMANDS_MAX;
  #commands = 0;
  #bytes = 0;
  /** Whether the last command writes one key, and has a short answer. */
  endsWithWrite = false;

  get isFull(): boolean {
    return (
      this.#bytes >= BYTES_MAX || this.#commands >= (this.endsWithWrite ? this.#writesMax : COMMANDS_MAX)
    );
  }

  enter(bytes: number): void {
    this.#commands += 1;
    this.#bytes += bytes;
    this.endsWithWrite = false;
  }

  leave(bytes: number, tookMs: number): void {
    const writesMax = tookMs < QUICK_MS ? this.#writesMax + 1 : this.#writesMax / 2;
    this.#writesMax = Math.max(COMMANDS_MAX, Math.min(WRITES_MAX, writesMax));
    this.#commands -= 1;
    this.#bytes -= bytes;
  }
}
