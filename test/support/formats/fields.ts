import { hash } from "node:crypto";
import type { Dot } from "../../../node/core/version/vector-clock.ts";

/**
 * Finds the fields of a format by watching its encoder. An encoder must read an optional field to learn that it is
 * absent, so this also finds the fields that no sample sets.
 */
export class Fields {
  /** The values that are not absent, zero, false or empty, by the path of their field, such as `siblings.rank.era`. */
  readonly #values = new Map<string, Set<string>>();

  /** A short hash of the values of every field that was read, by path. */
  get digests(): Record<string, string> {
    const digest = (path: string): string =>
      hash("md5", [...this.#values.get(path)!].sort().join()).slice(0, 8);
    return Object.fromEntries([...this.#values.keys()].sort().map((path) => [path, digest(path)]));
  }

  /** The fields that were absent, zero, false or empty in every sample. */
  get unset(): string[] {
    return [...this.#values].flatMap(([path, values]) => (values.size === 0 ? [path] : []));
  }

  /** Returns a view of `value` to pass to an encoder or a validator. */
  watch<T>(value: T, path = ""): T {
    if (Array.isArray(value)) return value.map((item: unknown) => this.watch(item, path)) as T;
    if (typeof value !== "object" || value === null || Object.getPrototypeOf(value) !== Object.prototype)
      return value;
    const get = (target: object, name: string | symbol): unknown => {
      const field: unknown = Reflect.get(target, name);
      if (typeof name === "symbol" || name === "toJSON") return field;
      const child = path === "" ? name : `${path}.${name}`;
      const values = this.#values.get(child) ?? new Set();
      this.#values.set(child, values);
      // The fixtures describe a version vector as one field, whose values are pairs of an actor and its counter.
      const isVector = name === "vector" && Array.isArray(field);
      const summary = summarize(isVector ? field.map(({ actor, n }: Dot) => [actor, n]) : field);
      if (summary !== "") values.add(summary);
      return isVector ? field.map((dot: Dot) => this.#watchEntry(dot, child)) : this.watch(field, child);
    };
    const has = (target: object, name: string | symbol): boolean =>
      get(target, name) !== undefined || name in target;
    return new Proxy({ ...value }, { get, has }) as T;
  }

  /** Whatever an encoder reads from an entry of a version vector, apart from that pair, is a field of its own. */
  #watchEntry(dot: Dot, path: string): Dot {
    const watched = this.watch(dot, path);
    return new Proxy(watched, {
      get: (_, name): unknown => Reflect.get(name === "actor" || name === "n" ? dot : watched, name),
    });
  }
}

/** Empty for an unset value. The fields of an object are watched separately. */
function summarize(value: unknown): string {
  if (value instanceof Uint8Array) return value.join();
  if (value instanceof Map || Array.isArray(value))
    return [...value].map((item) => `(${summarize(item)})`).join("");
  if (!value) return "";
  return typeof value === "object" ? "object" : (value as string | number | bigint | boolean).toString();
}
