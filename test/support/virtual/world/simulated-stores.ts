import {
  type AclStore,
  type AckLogStore,
  generateId,
  type RingStore,
} from "../../../../node/core/ports/runtime.ts";
import { newRingStore } from "../../../../node/core/reconfig/ring-store.ts";
import type { EventLoop } from "./event-loop.ts";
import type { Incarnation } from "./incarnation.ts";
import type { SeededRandom } from "../../seeded-random.ts";
import type { SimulatedDisk } from "./simulated-disk.ts";

/** Simulated versions of a node's metadata files. */

/** The ring file. It is replaced atomically, as by write, fsync and rename. */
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
    disk.ring ??= newRingStore(generateId(random));
  }

  load(): Uint8Array {
    return this.#disk.ring!.slice();
  }

  save(bytes: Uint8Array): Promise<void> {
    const copy = bytes.slice();
    this.#disk.pendingRing = copy;
    return new Promise((resolve) => {
      const finishSave = (): void => {
        this.#disk.ring = copy;
        if (this.#disk.pendingRing === copy) this.#disk.pendingRing = undefined;
        resolve();
      };
      this.#loop.after(this.#random.skewed(0.2, 20), finishSave, this.#owner);
    });
  }
}

const SAVE_MS = 5;

/** The ACL file. A crash during a save leaves the previous version. */
export class SimulatedAccessStore implements AclStore {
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
      const finishSave = (): void => {
        this.#disk.access = copy;
        resolve();
      };
      this.#loop.after(SAVE_MS, finishSave, this.#owner);
    });
  }
}

/** The file that records what peers have acknowledged. It is replaced atomically after a delay. */
export class SimulatedAcknowledgmentStore implements AckLogStore {
  readonly #disk: SimulatedDisk;
  readonly #loop: EventLoop;
  readonly #owner: Incarnation;
  readonly #random: SeededRandom;

  constructor(disk: SimulatedDisk, loop: EventLoop, owner: Incarnation, random: SeededRandom) {
    this.#disk = disk;
    this.#loop = loop;
    this.#owner = owner;
    this.#random = random;
  }

  load(): Uint8Array | undefined {
    return this.#disk.acknowledgments?.slice();
  }

  save(bytes: Uint8Array): Promise<void> {
    const copy = bytes.slice();
    return new Promise((resolve) => {
      const finishSave = (): void => {
        this.#disk.acknowledgments = copy;
        resolve();
      };
      this.#loop.after(this.#random.skewed(0.2, 20), finishSave, this.#owner);
    });
  }
}
