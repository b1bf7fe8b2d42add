import { useLayoutEffect, useState } from "preact/hooks";

/** A value that outlives the components that show it. */
export class Store<T> {
  #value: T;
  readonly #listeners = new Set<(value: T) => void>();

  constructor(value: T) {
    this.#value = value;
  }

  get value(): T {
    return this.#value;
  }

  set value(value: T) {
    this.#value = value;
    for (const listener of this.#listeners) listener(value);
  }

  /** Returns a function that ends the subscription. */
  subscribe(listener: (value: T) => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }
}

/** A map that lasts as long as the tab, also through a reload. Its values must be JSON. */
export class TabMap<T> extends Store<ReadonlyMap<string, T>> {
  constructor(storageKey: string) {
    super(new Map(JSON.parse(sessionStorage.getItem(storageKey) ?? "[]") as [string, T][]));
    this.subscribe((all) => {
      try {
        sessionStorage.setItem(storageKey, JSON.stringify([...all]));
      } catch {
        // Entries that exceed the quota stay in memory. Older ones must not return after a reload.
        sessionStorage.removeItem(storageKey);
      }
    });
  }

  /** Removes the entry if `value` is undefined. */
  set(key: string, value: T | undefined): void {
    const updated = new Map(this.value);
    if (value === undefined) updated.delete(key);
    else updated.set(key, value);
    this.value = updated;
  }
}

/** Returns the store's value, and renders the component again when that changes. */
export function useStore<T>(store: Store<T>): T {
  const [, setValue] = useState(store.value);
  useLayoutEffect(() => store.subscribe(setValue), [store]);
  return store.value;
}
