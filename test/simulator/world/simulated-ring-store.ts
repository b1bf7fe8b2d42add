import { drawId, type RingStore } from "../../../node/core/ports/runtime.ts";
import { newRingStore } from "../../../node/core/reconfig/ring-store.ts";
import type { EventLoop } from "./event-loop.ts";
import type { Incarnation } from "./incarnation.ts";
import type { SeededRandom } from "./seeded-random.ts";
import type { SimulatedDisk } from "./simulated-disk.ts";

/** The file of the ring document. A new one is written beside the old one, synced and renamed. */
export class SimulatedRingStore implements RingStore {
  readonly #disk: SimulatedDisk;
  readonly #loop: EventLoop;
  readonly #owner: Incarnation;
  readonly #random: SeededRandom;

  constructor(disk: SimulatedDisk, loop: EventLoop, owner: Incarnation, random: SeededRandom) {
    this.#disk = disk;
    this.#loop = loop;
    this.#owner = owner;
    this.#random = random;
    disk.ring ??= newRingStore(drawId(random));
  }

  load(): Uint8Array {
    return this.#disk.ring!.slice();
  }

  save(bytes: Uint8Array): Promise<void> {
    const copy = bytes.slice();
    this.#disk.ringSaving = copy;
    return new Promise((resolve) => {
      const saved = (): void => {
        this.#disk.ring = copy;
        if (this.#disk.ringSaving === copy) this.#disk.ringSaving = undefined;
        resolve();
      };
      this.#loop.after(this.#random.skewed(0.2, 20), saved, this.#owner);
    });
  }
}
