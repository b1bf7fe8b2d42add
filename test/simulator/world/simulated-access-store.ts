import type { AccessStore } from "../../../node/core/ports/runtime.ts";
import type { EventLoop } from "./event-loop.ts";
import type { Incarnation } from "./incarnation.ts";
import type { SimulatedDisk } from "./simulated-disk.ts";

const SAVE_MS = 5;

/** The file of the access document. A crash before the end of a save leaves the old one. */
export class SimulatedAccessStore implements AccessStore {
  readonly #disk: SimulatedDisk;
  readonly #loop: EventLoop;
  readonly #owner: Incarnation;

  constructor(disk: SimulatedDisk, loop: EventLoop, owner: Incarnation) {
    this.#disk = disk;
    this.#loop = loop;
    this.#owner = owner;
  }

  load(): Uint8Array | undefined {
    return this.#disk.access?.slice();
  }

  save(bytes: Uint8Array): Promise<void> {
    const copy = bytes.slice();
    return new Promise((resolve) => {
      const saved = (): void => {
        this.#disk.access = copy;
        resolve();
      };
      this.#loop.after(SAVE_MS, saved, this.#owner);
    });
  }
}
