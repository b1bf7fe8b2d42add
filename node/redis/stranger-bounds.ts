import { ProtocolError, STRANGER_LIMITS } from "./command-reader.ts";

/** Clients sign in with one of their first commands. More would cost the node time and memory. */
const COMMANDS_MAX = 32;
/** A stranger's longest command fits, unless it comes in thousands of pieces. */
const HELD_BYTES_MAX = 2 * STRANGER_LIMITS.bytesMax;

/** How much one connection may send while it may do nothing. */
export class StrangerBounds {
  #commands = 0;

  /** `heldBytes`: of what is no whole command yet. Throws ProtocolError. */
  heard(hasCommand: boolean, heldBytes: number): void {
    const isTooMuch = hasCommand ? ++this.#commands > COMMANDS_MAX : heldBytes > HELD_BYTES_MAX;
    if (isTooMuch) throw new ProtocolError("too much without a user: send AUTH USER PASSWORD first");
  }

  /** The client is no stranger now. */
  reset(): void {
    this.#commands = 0;
  }
}
