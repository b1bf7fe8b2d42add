// Shopping carts, one document per user, with a counter for each product:
//
//     { "bread": 1, "tea": 2 }
//
// A bucket whose name ends in .doc holds documents. DynamoKV merges concurrent changes to them by itself, even if
// two devices reach different sides of a network partition.
const BUCKET = "shop-carts.doc";

export class Carts {
  #client;

  constructor(client) {
    this.#client = client;
  }

  /** Returns the quantities by product. */
  async read(user) {
    const cart = (await this.#client.document(BUCKET, user).get()) ?? {};
    // Two devices that check out at the same moment can leave zero or less.
    return Object.fromEntries(Object.entries(cart).filter(([, quantity]) => quantity > 0));
  }

  /** If a node fails, the client retries on another one, and the product is still added at most once. */
  async add(user, product) {
    await this.#client.document(BUCKET, user).increment(product);
  }

  async remove(user, product) {
    await this.#client.document(BUCKET, user).unset(product);
  }

  /** Takes out the quantities that the buyer has seen. Whatever another device has added since stays in the cart. */
  async checkOut(user, items) {
    const operations = Object.entries(items).map(([path, by]) => ({ op: "take", path, by }));
    // An update has at most 100 operations.
    for (let i = 0; i < operations.length; i += 100)
      await this.#client.document(BUCKET, user).apply(operations.slice(i, i + 100));
  }
}
