import type { CommandTurns } from "./command-turns.ts";
import type { NodeBehind } from "./keys.ts";

const ROOM_AGAIN_MS = 20;

interface PaceParts {
  readonly turns: CommandTurns;
  readonly node: Pick<NodeBehind, "admission">;
}

/** Lets one connection wait for its turn, or for room in the node's memory. */
export class ReadingPace {
  readonly #parts: PaceParts;
  readonly #goOn: () => void;
  #looksForRoom = false;

  /** `goOn` is called when a wait is over. */
  constructor(parts: PaceParts, goOn: () => void) {
    this.#parts = parts;
    this.#goOn = goOn;
  }

  /** While memory is short, a client first takes its answers. */
  mayTake(untakenBytes: number): boolean {
    const mustTakeFirst = untakenBytes > 0 && this.#parts.node.admission.isTight;
    if (mustTakeFirst) this.lookForRoom();
    return !mustTakeFirst && this.#parts.turns.mayTake(this.#goOn);
  }

  lookForRoom(): void {
    if (this.#looksForRoom) return;
    this.#looksForRoom = true;
    setTimeout(() => {
      this.#looksForRoom = false;
      this.#goOn();
    }, ROOM_AGAIN_MS).unref();
  }
}
