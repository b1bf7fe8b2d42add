// A store for express-session that can list and end all sessions of a user (docs/recipes.md#log-a-user-out-everywhere).
// A session's ID is USER.SECRET, and the session is the item HASH-OF-SECRET of the key USER.
import { createHash, randomBytes } from "node:crypto";
import { callbackify, promisify } from "node:util";
import session from "express-session";

/** The bucket's settings give sessions their idle timeout and maximum age. */
const BUCKET = "sessions.doc";

export class UserSessions extends session.Store {
  #client;

  constructor(client) {
    super();
    this.#client = client;
  }

  /** The option `genid` of express-session. Each anonymous session gets a key of its own. */
  genid = (request) => `${encodeURIComponent(request.loggingIn ?? `anonymous-${randomId()}`)}.${randomId()}`;

  /** Replaces the request's session with a new one of this user. */
  async logIn(request, user) {
    request.loggingIn = user;
    await promisify((done) => request.session.regenerate(done))();
    request.session.user = user;
  }

  async list(user) {
    const sessions = [];
    for await (const entry of this.#client.items(BUCKET, user).range())
      sessions.push(JSON.parse(entry.json().session));
    return sessions;
  }

  /** If this rejects, some sessions may still be valid, so call it again. */
  logOutEverywhere(user) {
    return this.#client.items(BUCKET, user).deleteRange({ all: true });
  }

  get = callbackify(async (id) => {
    const document = await this.#document(id).get();
    return document && { ...JSON.parse(document.session), isStored: true };
  });

  set = callbackify(async (id, { isStored, ...data }) => {
    // As a string, the session stays in one piece when two requests save it at once.
    const text = JSON.stringify(data);
    // A logout reads two owners, so it finds a session that two of them have.
    if (!isStored) return this.#document(id).put({ session: text }, { pw: 2 });
    // A request that loaded the session before a logout must not create it again.
    await this.#document(id).set("session", text, { ifExists: true }).catch(ignore("key_not_found"));
    // express-session does not touch a session that it saves.
    await this.#renew(id);
  });

  touch = callbackify((id, _session) => this.#renew(id));

  destroy = callbackify((id) => this.#document(id).delete());

  async #renew(id) {
    await this.#client.renew(BUCKET, itemOf(id)).catch(ignore("key_not_found", "not_renewable"));
  }

  #document(id) {
    return this.#client.document(BUCKET, itemOf(id));
  }
}

/** Only a hash is stored, so that someone who can list the bucket cannot take over a session. */
function itemOf(id) {
  const dot = id.lastIndexOf(".");
  const sort = createHash("sha256")
    .update(id.slice(dot + 1))
    .digest("hex");
  return { key: decodeURIComponent(id.slice(0, dot)), sort };
}

function randomId() {
  return randomBytes(16).toString("hex");
}

function ignore(...codes) {
  return (error) => {
    if (!codes.includes(error.code)) throw error;
  };
}
