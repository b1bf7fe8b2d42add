// Shopping carts, one document per user, with a counter for each product:
//
//     { "bread": 1, "tea": 2 }
//
// DynamoKV merges concurrent changes to a document by itself, even if two devices reach different sides of a
// network partition.
const BUCKET = "shop-carts";

export class Carts {
  #client;

  constructor(client) {
    this.#client = client;
  }

  /** Returns the quantities by product, and a context that identifies exactly those for `checkOut`. */
  async read(user) {
    const entry = await this.#client.get(BUCKET, user);
    return { items: entry.json() ?? {}, context: entry.context };
  }

  /** If a node fails, the client retries on another one, and the product is still added at most once. */
  async add(user, product) {
    await this.#client.document(BUCKET, user).increment(product);
  }

  async remove(user, product) {
    await this.#client.document(BUCKET, user).unset(product);
  }

  /** Removes what the buyer has seen. Whatever another device has added since stays in the cart. */
  async checkOut(user, context) {
    await this.#client.delete({ bucket: BUCKET, key: user, context });
  }
}
