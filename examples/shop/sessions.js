// Login sessions, one key per session. DynamoKV expires them, so there is no cleanup job.
import { createHash, randomBytes } from "node:crypto";

/** A session ends after 30 minutes without a request, and after 12 hours at the latest. */
const ttlSeconds = 30 * 60;
const maxAgeSeconds = 12 * 60 * 60;

export class Sessions {
  #bucket;

  constructor(client) {
    // In a bucket whose name ends in .lww, the last write wins, so a session never has siblings.
    this.#bucket = client.bucket("shop-sessions.lww", { ttlSeconds, maxAgeSeconds });
  }

  /** Starts a session and returns its secret token. */
  async start(user) {
    const token = randomBytes(32).toString("hex");
    await this.#bucket.put(keyOf(token), { user });
    return token;
  }

  /** Returns the session's user and resets its idle timeout. Returns undefined if the session has ended. */
  async resume(token) {
    const session = await this.#bucket.get(keyOf(token));
    if (!session.exists) return undefined;
    try {
      // Unlike a put, a renewal cannot undo a concurrent logout. Most renewals write nothing.
      await this.#bucket.renew(keyOf(token));
    } catch (error) {
      if (error.code === "key_not_found") return undefined;
      // The session is valid until it expires, even if it has reached its maximum age or a node is busy.
      if (error.code !== "not_renewable" && !error.retriable) throw error;
    }
    return session.json().user;
  }

  async end(token) {
    await this.#bucket.delete(keyOf(token));
  }
}

/** Only a hash is stored, so that someone who can list the bucket cannot take over a session. */
function keyOf(token) {
  return createHash("sha256").update(token).digest("hex");
}
