/**
 * The commands of one connection. Those on a common key run one after the other, as they came. All others run
 * side by side, so one slow key does not hold up an application that has a single connection.
 */
export class KeyOrder {
  /** The last command on each key. It never rejects. */
  readonly #last = new Map<string, Promise<unknown>>();
  /** The last command on all keys. */
  #lastOnAll: Promise<unknown> | undefined;

  /** `keys`: "all" for a command about the whole database. Databases need different names. */
  run<T>(keys: readonly string[] | "all", work: () => Promise<T>): Promise<T> {
    const earlier = this.#lastOnAll === undefined ? [] : [this.#lastOnAll];
    for (const key of keys === "all" ? this.#last.keys() : keys) {
      const last = this.#last.get(key);
      if (last !== undefined) earlier.push(last);
    }
    const result = earlier.length === 0 ? work() : Promise.all(earlier).then(work);
    const forget = (): void => {
      if (this.#lastOnAll === over) this.#lastOnAll = undefined;
      if (keys !== "all") for (const key of keys) if (this.#last.get(key) === over) this.#last.delete(key);
    };
    const over = result.then(forget, forget);
    if (keys === "all") {
      this.#lastOnAll = over;
      // It stands for them now. Otherwise each further one would wait for all keys again.
      this.#last.clear();
    } else {
      for (const key of keys) this.#last.set(key, over);
    }
    return result;
  }
}
