/**
 * A long-lived map whose entries last as long as a request. They are in the order of their arrival.
 * Why not one Map: after some changes, a Map of V8 moves to a new table. The old table keeps its values, and
 * points to the new one. If one table is in the old generation, all later ones follow it there, with every
 * request that they have held. A copy of the Map ends that chain.
 */
export class PendingMap<K, V> {
  #map = new Map<K, V>();
  #deletesSinceCopy = 0;

  get size(): number {
    return this.#map.size;
  }

  get(key: K): V | undefined {
    return this.#map.get(key);
  }

  has(key: K): boolean {
    return this.#map.has(key);
  }

  set(key: K, value: V): void {
    this.#map.set(key, value);
  }

  delete(key: K): void {
    if (!this.#map.delete(key) || ++this.#deletesSinceCopy < Math.max(DELETES_MIN, this.size)) return;
    this.#deletesSinceCopy = 0;
    const copy = new Map<K, V>();
    this.#map.forEach((value, kept) => copy.set(kept, value));
    this.#map = copy;
  }

  clear(): void {
    this.#map = new Map();
  }

  /** The value that has waited longest. */
  oldest(): V | undefined {
    for (const value of this.#map.values()) return value;
    return undefined;
  }

  /** The entries of this moment, the oldest first. Later changes do not show in the list. */
  entries(): [K, V][] {
    return [...this.#map];
  }
}

/** Fewer than the requests between two collections of the young generation. */
const DELETES_MIN = 64;
