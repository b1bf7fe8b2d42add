import { DynamoError } from "./errors.ts";

/** Method names from the clients of other stores, keyed by what to use instead. */
const REMEDIES = {
  "put, which takes ttlSeconds and ifAbsent as options": ["set", "setex", "setnx", "insert", "create"],
  delete: ["del", "remove"],
  "update, as in (n = 0) => n + 1, or the increment of a document": [
    "incr",
    "increment",
    "decr",
    "decrement",
  ],
  "get, and the entry's exists": ["has", "exists"],
  "update, or put with ifMatch": ["cas", "compareAndSet", "compareAndSwap", "transaction"],
  lease: ["lock", "acquire", "acquireLease"],
  "keys or entries, or the range of items": ["list", "query"],
  batch: ["mget", "mset", "getMany", "putMany"],
  renew: ["expire", "touch"],
  watch: ["subscribe"],
  close: ["quit", "disconnect"],
};

/** Defines methods that throw an error naming the remedy. They are not declared, so TypeScript still rejects them. */
export function defineRemedies(prototype: object, remedies: Record<string, readonly string[]>): void {
  for (const [remedy, names] of Object.entries(remedies))
    for (const name of names)
      Object.defineProperty(prototype, name, {
        writable: true,
        value: () => {
          throw new DynamoError(`there is no method ${name}; use ${remedy}`, { code: "invalid_argument" });
        },
      });
}

/** The base class of the client and its views. */
// oxlint-disable-next-line typescript/no-extraneous-class
export class ForeignNames {
  static {
    defineRemedies(this.prototype, REMEDIES);
  }
}
