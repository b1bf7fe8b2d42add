/**
 * The commands of one connection. Those on a common key run one after the other, as they came. All others run
 * side by side, so one slow key does not hold up an application that has a single connection.
 */
export class KeyOrder {
  /** The last command on each key. It never rejects. */
  readonly #last = new Map<string, Promise<unknown>>();
  /** The last command on all keys. */
  #lastOnAll: Promise<unknown> | undefined;
  readonly #places = new Places(AT_ONCE);

  /** `keys`: "all" for a command about the whole database. Databases need different names. */
  run<T>(keys: readonly string[] | "all", work: () => Promise<T>): Promise<T> {
    const earlier = this.#lastOnAll === undefined ? [] : [this.#lastOnAll];
    for (const key of keys === "all" ? this.#last.keys() : keys) {
      const last = this.#last.get(key);
      if (last !== undefined) earlier.push(last);
    }
    const begin = (): Promise<T> => this.#places.run(work);
    const result = earlier.length === 0 ? begin() : Promise.all(earlier).then(begin);
    const forget = (): void => {
      if (this.#lastOnAll === over) this.#lastOnAll = undefined;
      if (keys !== "all") for (const key of keys) if (this.#last.get(key) === over) this.#last.delete(key);
    };
    const over = result.then(forget, forget);
    if (keys === "all") this.#lastOnAll = over;
    else for (const key of keys) this.#last.set(key, over);
    return result;
  }
}

/** An EXEC can bring thousands of commands. Each has its whole time from the moment when it begins. */
const AT_ONCE = 64;

/** Who gets a place waits for nobody else. So the others get theirs. */
class Places {
  #free: number;
  readonly #waiting: (() => void)[] = [];

  constructor(count: number) {
    this.#free = count;
  }

  async run<T>(work: () => Promise<T>): Promise<T> {
    if (this.#free > 0) this.#free -= 1;
    else await new Promise<void>((begin) => this.#waiting.push(begin));
    try {
      return await work();
    } finally {
      const next = this.#waiting.shift();
      if (next === undefined) this.#free += 1;
      else next();
    }
  }
}
