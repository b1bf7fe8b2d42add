import { MIN_PASSWORD_LENGTH } from "../../common/api/credentials.ts";
import type { Access, Caller, SignedIn } from "../core/auth/acl.ts";
import { REDIS_DATABASES } from "../core/ring/ring.ts";
import { hashPassword, type SignIns } from "../server/authenticator.ts";
import { checkArity, integerOf, syntaxError, wordOf, wrongCount } from "./commands/command.ts";
import { type ProtocolVersion, RedisError, type Reply } from "./resp.ts";

/** The state of a Redis connection, and the commands that do not access keys. */


/** The version reported to clients, which use it for feature detection. */
const REDIS_VERSION = "7.2.0";

export interface SessionDeps {
  readonly signIns: Pick<SignIns, "access" | "check" | "letInAnonymously">;
  /** Reported as `loading` in INFO, which clients wait on. */
  readonly servesRing: () => boolean;
  readonly nowMs: () => number;
  /** The address to which clients are redirected when this node stops. Undefined disables MOVING. */
  readonly address: string | undefined;
}

/**
 * A connection's user, database and protocol version, which determine how its next command is interpreted.
 */
export class Session {
  readonly id: number;
  readonly #parts: SessionDeps;
  version: ProtocolVersion = 2;
  database = 0;
  name = "";
  /** The library name from CLIENT SETINFO. */
  library = "";
  /**
   * When the client subscribed to maintenance notifications. Infinity if it has not, or has already received
   * MOVING.
   */
  askedForMovingMs = Infinity;
  /**
   * A client that tried to subscribe can distinguish push messages from replies, even if the subscription
   * failed.
   */
  knowsPushes = false;
  #signedIn:
    (SignedIn & { readonly name: string; readonly sha256: string; readonly access: Access }) | undefined;

  constructor(id: number, parts: SessionDeps) {
    this.id = id;
    this.#parts = parts;
  }

  /**
   * Undefined if the client is unauthenticated and anonymous access is disabled. Throws if its password is no
   * longer valid. This is rechecked because a connection can stay open for weeks while the ACL changes.
   */
  caller(): Caller | undefined {
    const access = this.#parts.signIns.access();
    const known = this.#signedIn;
    if (known === undefined) return access.anonymous;
    if (known.access === access && this.#parts.nowMs() < known.untilMs) return known.caller;
    return this.#signIn(known.name, known.sha256);
  }

  /** Call this for each command that requires authentication. Throws NOAUTH if there is no principal. */
  letIn(): void {
    if (this.caller() === undefined) throw NOT_SIGNED_IN;
    if (!this.hasUser) this.#parts.signIns.letInAnonymously();
  }

  signIn(name: string, password: string): void {
    if (password.length < MIN_PASSWORD_LENGTH) throw WRONG_PASSWORD;
    this.#signIn(name, hashPassword(password));
  }

  #signIn(name: string, sha256: string): Caller {
    const access = this.#parts.signIns.access();
    const found = this.#parts.signIns.check(name, sha256);
    if (found === undefined) throw WRONG_PASSWORD;
    this.#signedIn = { name, sha256, access, ...found };
    return found.caller;
  }

  /** Whether a user has authenticated on this connection, even if the password has since expired. */
  get hasUser(): boolean {
    return this.#signedIn !== undefined;
  }

  /** A description for administrators, such as "checkout.shop (ioredis)". */
  get description(): string {
    const user = this.#signedIn?.name ?? "a client without a user";
    return this.library === "" ? user : `${user} (${this.library})`;
  }

  reset(): void {
    this.#signedIn = undefined;
    this.version = 2;
    this.database = 0;
    this.name = "";
    this.askedForMovingMs = Infinity;
  }

  /** Runs a session command. Returns undefined if `command` is not one. */
  answer(command: string, args: readonly Buffer[]): Reply | undefined {
    const found = SMALL_TALK.get(command);
    if (found === undefined) return undefined;
    const [arity, talk] = found;
    checkArity(command, arity, args);
    return talk(this, args, this.#parts);
  }
}

type SmallTalk = (session: Session, args: readonly Buffer[], parts: SessionDeps) => Reply;

function hello(session: Session, args: readonly Buffer[]): Reply {
  const [asked, ...options] = args;
  if (asked !== undefined && !["2", "3"].includes(asked.toString("latin1")))
    throw new RedisError("NOPROTO", "unsupported protocol version");
  for (let at = 0; at < options.length; at++) {
    const word = wordOf(options[at]);
    if (word === "AUTH" && at + 2 < options.length)
      session.signIn(textOf(options[++at]), textOf(options[++at]));
    else if (word === "SETNAME" && at + 1 < options.length) session.name = nameOf(options[++at]);
    else throw syntaxError();
  }
  if (session.caller() === undefined) throw NOT_SIGNED_IN;
  if (asked !== undefined) session.version = Number(asked.toString("latin1")) as ProtocolVersion;
  return new Map<string, Reply>([
    ["server", Buffer.from("redis")],
    ["version", Buffer.from(REDIS_VERSION)],
    ["proto", session.version],
    ["id", session.id],
    ["mode", Buffer.from("standalone")],
    ["role", Buffer.from("master")],
    ["modules", []],
  ]);
}

function auth(session: Session, args: readonly Buffer[]): Reply {
  if (args.length === 1) throw new RedisError("WRONGPASS", "this server needs a user name too");
  if (args.length !== 2) throw syntaxError();
  session.signIn(textOf(args[0]), textOf(args[1]));
  return "OK";
}

function select(session: Session, [database]: readonly Buffer[]): Reply {
  const number = integerOf(database);
  if (number < 0 || number >= REDIS_DATABASES) throw new RedisError("ERR", "DB index is out of range");
  session.database = number;
  return "OK";
}

function ping(_session: Session, [text, ...more]: readonly Buffer[]): Reply {
  if (more.length > 0) throw wrongCount("PING");
  return text ?? "PONG";
}

function reset(session: Session): Reply {
  session.reset();
  return "RESET";
}

function client(session: Session, [what, argument, value]: readonly Buffer[], parts: SessionDeps): Reply {
  switch (wordOf(what)) {
    case "SETNAME":
      session.name = nameOf(argument);
      return "OK";
    case "GETNAME":
      return session.name === "" ? null : Buffer.from(session.name);
    case "SETINFO":
      if (wordOf(argument) === "LIB-NAME") session.library = nameOf(value);
      return "OK";
    case "NO-EVICT":
    case "NO-TOUCH":
      return "OK";
    case "ID":
      return session.id;
    case "MAINT_NOTIFICATIONS":
      return askForMoving(session, wordOf(argument), parts);
    default:
      throw new RedisError("UNSUPPORTED", `CLIENT ${wordOf(what)} is not served`);
  }
}

function askForMoving(session: Session, word: string, { address }: SessionDeps): Reply {
  session.knowsPushes = true;
  // Redis versions without maintenance notifications also reply ERR, after which clients continue without
  // them.
  if (address === undefined)
    throw new RedisError("ERR", "this node has no DYNAMOKV_REDIS_ADDRESS to which it could send clients");
  if (word !== "ON" && word !== "OFF") throw syntaxError();
  session.askedForMovingMs = word === "ON" ? performance.now() : Infinity;
  return "OK";
}

function info(_session: Session, _args: readonly Buffer[], { servesRing }: SessionDeps): Reply {
  const lines = [
    "# Server",
    `redis_version:${REDIS_VERSION}`,
    "redis_mode:standalone",
    "# Persistence",
    `loading:${servesRing() ? 0 : 1}`,
    "# Replication",
    "role:master",
    "connected_slaves:0",
    "# Cluster",
    "cluster_enabled:0",
  ];
  return Buffer.from(`${lines.join("\r\n")}\r\n`);
}

/** Libraries read maxmemory-policy to warn about servers that evict keys. This one never does. */
function config(_session: Session, [what, name]: readonly Buffer[]): Reply {
  if (wordOf(what) !== "GET")
    throw new RedisError("UNSUPPORTED", "nodes are set up by `dynamokv node`, not by CONFIG");
  const isPolicy = textOf(name).toLowerCase() === "maxmemory-policy";
  return new Map(isPolicy ? [["maxmemory-policy", Buffer.from("noeviction")]] : []);
}

function time(_session: Session, _args: readonly Buffer[], { nowMs }: SessionDeps): Reply {
  const now = nowMs();
  return [Buffer.from(String(Math.floor(now / 1_000))), Buffer.from(String((now % 1_000) * 1_000))];
}

const MAX_NAME_BYTES = 256;

/** The length is limited because a connection can retain its name for weeks. */
function nameOf(argument: Buffer | undefined): string {
  const name = textOf(argument);
  if (name.length > MAX_NAME_BYTES)
    throw new RedisError("TOOLARGE", `a name has at most ${MAX_NAME_BYTES} bytes`);
  if (!/^[!-~]*$/.test(name))
    throw new RedisError("ERR", "Client names cannot contain spaces, newlines or special characters.");
  return name;
}

function textOf(argument: Buffer | undefined): string {
  return argument?.toString("utf8") ?? "";
}

const WRONG_PASSWORD = new RedisError("WRONGPASS", "invalid username-password pair or user is disabled.");
const NOT_SIGNED_IN = new RedisError("NOAUTH", "Authentication required: AUTH USER PASSWORD");

/** The commands that are allowed before authentication. */
export const BEFORE_SIGN_IN: ReadonlySet<string> = new Set(["HELLO", "AUTH", "QUIT", "RESET"]);

/** Validates a session command before it is queued in a transaction. Throws if its arity is wrong. */
export function checkTalk(command: string, args: readonly Buffer[]): void {
  checkArity(command, SMALL_TALK.get(command)?.[0] ?? -1, args);
}

/** Whether this is a command that does not access keys. RedisConnection handles some of them itself. */
export function isSmallTalk(command: string): boolean {
  return SMALL_TALK.has(command) || ["COMMAND", "MULTI", "EXEC", "DISCARD"].includes(command);
}

/** The arity has the same meaning as in Command. */
const SMALL_TALK: ReadonlyMap<string, readonly [arity: number, talk: SmallTalk]> = new Map<
  string,
  readonly [number, SmallTalk]
>([
  ["HELLO", [-1, hello]],
  ["AUTH", [-2, auth]],
  ["SELECT", [2, select]],
  ["PING", [-1, ping]],
  ["ECHO", [2, (_session, [text]) => text!]],
  ["QUIT", [-1, () => "OK"]],
  ["RESET", [1, reset]],
  ["TIME", [1, time]],
  ["INFO", [-1, info]],
  ["CLIENT", [-2, client]],
  ["CONFIG", [-2, config]],
  ["UNWATCH", [1, () => "OK"]],
]);
