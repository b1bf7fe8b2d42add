// Shopping carts, one key per user.
//
// If two devices change a cart at the same time, DynamoKV keeps both versions as siblings, and the
// application merges them. A union of their items would bring back what one device has removed, so every line
// has a unique ID and a cart also records its removals:
//
//     { "lines": { "<id>": "tea" }, "removed": { "<id>": <time of removal> } }
import { randomUUID } from "node:crypto";

/** A removal must be remembered until every replica of the cart has seen it, even after an outage. */
const KEEP_REMOVALS_MS = 30 * 24 * 60 * 60 * 1000;

export class Carts {
  #bucket;

  constructor(client) {
    this.#bucket = client.bucket("shop-carts");
  }

  /** Returns the user's cart as a list of `{ id, product }`. */
  async lines(user) {
    const { siblings } = await this.#bucket.get(user);
    return Object.entries(merge(siblings).lines).map(([id, product]) => ({ id, product }));
  }

  async add(user, product) {
    // Chosen outside the callback, which update() may call more than once.
    const id = randomUUID();
    // update() reads the siblings, and replaces exactly those with the value that the callback returns.
    await this.#bucket.update(user, (siblings) => {
      const cart = merge(siblings);
      cart.lines[id] = product;
      return cart;
    });
  }

  async remove(user, ids) {
    await this.#bucket.update(user, (siblings) => {
      const cart = merge(siblings);
      for (const id of ids) {
        delete cart.lines[id];
        cart.removed[id] = Date.now();
      }
      return cart;
    });
  }
}

/** Keeps the lines that any sibling has and no sibling has removed. A new cart has no siblings. */
function merge(siblings) {
  const cart = { lines: {}, removed: {} };
  for (const sibling of siblings) {
    const { lines, removed } = sibling.json();
    Object.assign(cart.lines, lines);
    Object.assign(cart.removed, removed);
  }
  for (const [id, time] of Object.entries(cart.removed)) {
    delete cart.lines[id];
    if (time < Date.now() - KEEP_REMOVALS_MS) delete cart.removed[id];
  }
  return cart;
}
