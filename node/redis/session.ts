import { MIN_PASSWORD_LENGTH } from "../../common/api/credentials.ts";
import type { Access, Principal, Authentication } from "../core/auth/acl.ts";
import { parseInt64 } from "../core/coordinator/conditional/key-operations.ts";
import { REDIS_DATABASES } from "../core/ring/ring.ts";
import { hashPassword, type Authenticator } from "../server/authenticator.ts";
import {
  checkArity,
  notAnIntegerError,
  syntaxError,
  toKeyword,
  wrongArityError,
} from "./commands/command.ts";
import { toMatcher } from "./commands/scan.ts";
import { type ProtocolVersion, RedisError, type Reply } from "./resp.ts";

/** The state of a Redis connection, and the commands that do not access keys. */

/** The version reported to clients, which use it for feature detection. */
export const REDIS_VERSION = "7.2.0";

export interface SessionDeps {
  readonly authenticator: Pick<Authenticator, "access" | "check" | "recordAnonymousAccess" | "recordFailure">;
  readonly nowMs: () => number;
  /** The address to which clients are redirected when this node stops. Undefined disables MOVING. */
  readonly address: string | undefined;
}

/**
 * A connection's user, database and protocol version, which determine how its next command is interpreted.
 */
export class Session {
  readonly id: number;
  readonly #remote: string | undefined;
  readonly #deps: SessionDeps;
  version: ProtocolVersion = 2;
  database = 0;
  name = "";
  /** The library name from CLIENT SETINFO. */
  library = "";
  /**
   * When the client subscribed to maintenance notifications. Infinity if it has not, or has already received
   * MOVING.
   */
  movingSubscribedMs = Infinity;
  /**
   * A client that tried to subscribe can distinguish push messages from replies, even if the subscription
   * failed.
   */
  supportsPush = false;
  #user:
    | (Authentication & { readonly name: string; readonly sha256: string; readonly access: Access })
    | undefined;

  /** @param remote The client's IP address. */
  constructor(id: number, remote: string | undefined, deps: SessionDeps) {
    this.id = id;
    this.#remote = remote;
    this.#deps = deps;
  }

  /**
   * Undefined if the client is unauthenticated and anonymous access is disabled. Throws if its password is no
   * longer valid. This is rechecked because a connection can stay open for weeks while the ACL changes.
   */
  principal(): Principal | undefined {
    const access = this.#deps.authenticator.access();
    const user = this.#user;
    if (user === undefined) return access.anonymous;
    if (user.access === access && this.#deps.nowMs() < user.untilMs) return user.principal;
    return this.#verify(user.name, user.sha256);
  }

  /** Call this for each command that requires authentication. Throws NOAUTH if there is no principal. */
  requireAuth(): void {
    this.requirePrincipal();
    if (!this.hasUser) this.#deps.authenticator.recordAnonymousAccess();
  }

  /** Like `requireAuth`, but does not count as anonymous access. */
  requirePrincipal(): void {
    try {
      if (this.principal() === undefined) throw AUTH_REQUIRED;
    } catch (error) {
      this.#deps.authenticator.recordFailure("redis", this.#remote, this.userName);
      throw error;
    }
  }

  authenticate(name: string, password: string): void {
    try {
      if (password.length < MIN_PASSWORD_LENGTH) throw WRONG_PASSWORD;
      this.#verify(name, hashPassword(password));
    } catch (error) {
      this.#deps.authenticator.recordFailure("redis", this.#remote, name);
      throw error;
    }
  }

  #verify(name: string, sha256: string): Principal {
    const access = this.#deps.authenticator.access();
    const found = this.#deps.authenticator.check(name, sha256);
    if (found === undefined) throw WRONG_PASSWORD;
    this.#user = { name, sha256, access, ...found };
    return found.principal;
  }

  /** Whether a user has authenticated on this connection, even if the password has since expired. */
  get hasUser(): boolean {
    return this.#user !== undefined;
  }

  /** Undefined for an anonymous client. */
  get userName(): string | undefined {
    return this.#user?.name;
  }

  reset(): void {
    this.#user = undefined;
    this.version = 2;
    this.database = 0;
    this.name = "";
    this.movingSubscribedMs = Infinity;
  }

  /** Runs a session command. Returns undefined if `command` is not one. */
  runCommand(command: string, args: readonly Buffer[]): Reply | undefined {
    const found = SESSION_COMMANDS.get(command);
    if (found === undefined) return undefined;
    const [arity, handler] = found;
    checkArity(command, arity, args);
    return handler(this, args, this.#deps);
  }
}

type SessionHandler = (session: Session, args: readonly Buffer[], deps: SessionDeps) => Reply;

function hello(session: Session, args: readonly Buffer[]): Reply {
  const [versionArg, ...options] = args;
  if (versionArg !== undefined && !["2", "3"].includes(versionArg.toString("latin1")))
    throw new RedisError("NOPROTO", "unsupported protocol version");
  for (let i = 0; i < options.length; i++) {
    const keyword = toKeyword(options[i]);
    if (keyword === "AUTH" && i + 2 < options.length)
      session.authenticate(toUtf8(options[++i]), toUtf8(options[++i]));
    else if (keyword === "SETNAME" && i + 1 < options.length) session.name = parseName(options[++i]);
    else throw syntaxError();
  }
  session.requirePrincipal();
  if (versionArg !== undefined) session.version = Number(versionArg.toString("latin1")) as ProtocolVersion;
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
  if (args.length > 2) throw syntaxError();
  session.authenticate(args.length === 1 ? "default" : toUtf8(args[0]), toUtf8(args.at(-1)));
  return "OK";
}

/** Returns undefined unless the argument is the number of a database. */
export function parseDatabase(argument: Buffer): number | undefined {
  const number = Number(parseInt64(argument));
  return number >= 0 && number < REDIS_DATABASES ? number : undefined;
}

function select(session: Session, [database]: readonly Buffer[]): Reply {
  const number = parseDatabase(database!);
  if (parseInt64(database!) === undefined) throw notAnIntegerError();
  if (number === undefined) throw new RedisError("ERR", "DB index is out of range");
  session.database = number;
  return "OK";
}

function ping(_session: Session, [text, ...extra]: readonly Buffer[]): Reply {
  if (extra.length > 0) throw wrongArityError("PING");
  return text ?? "PONG";
}

function reset(session: Session): Reply {
  session.reset();
  return "RESET";
}

function client(
  session: Session,
  [subcommand, argument, value]: readonly Buffer[],
  deps: SessionDeps,
): Reply {
  switch (toKeyword(subcommand)) {
    case "SETNAME":
      session.name = parseName(argument);
      return "OK";
    case "GETNAME":
      return session.name === "" ? null : Buffer.from(session.name);
    case "SETINFO":
      if (toKeyword(argument) === "LIB-NAME") session.library = parseName(value);
      return "OK";
    case "NO-EVICT":
    case "NO-TOUCH":
      return "OK";
    case "ID":
      return session.id;
    case "MAINT_NOTIFICATIONS":
      return setMaintNotifications(session, toKeyword(argument), deps);
    default:
      throw new RedisError("UNSUPPORTED", `CLIENT ${toKeyword(subcommand)} is not supported`);
  }
}

function setMaintNotifications(session: Session, keyword: string, { address }: SessionDeps): Reply {
  session.supportsPush = true;
  // Redis versions without maintenance notifications also reply ERR, after which clients continue without
  // them.
  if (address === undefined)
    throw new RedisError(
      "ERR",
      "maintenance notifications require DYNAMOKV_REDIS_ADDRESS to be set on this node",
    );
  if (keyword !== "ON" && keyword !== "OFF") throw syntaxError();
  session.movingSubscribedMs = keyword === "ON" ? performance.now() : Infinity;
  return "OK";
}

/** The parameters that libraries and tools read. Nothing is evicted, and every write is logged to disk. */
const CONFIG_PARAMETERS: Readonly<Record<string, string>> = {
  appendonly: "yes",
  databases: String(REDIS_DATABASES),
  maxmemory: "0",
  "maxmemory-policy": "noeviction",
  save: "",
};

function config(_session: Session, [subcommand, ...patterns]: readonly Buffer[]): Reply {
  if (toKeyword(subcommand) !== "GET")
    throw new RedisError(
      "UNSUPPORTED",
      "only CONFIG GET is supported: configure nodes through `dynamokv node`",
    );
  if (patterns.length === 0) throw wrongArityError("CONFIG|GET");
  const matchers = patterns.map((pattern) =>
    toMatcher(Buffer.from(pattern.toString("latin1", 0, MAX_NAME_BYTES).toLowerCase())),
  );
  return new Map(
    Object.entries(CONFIG_PARAMETERS)
      .filter(([name]) => matchers.some((matches) => matches(Buffer.from(name))))
      .map(([name, value]) => [name, Buffer.from(value)]),
  );
}

/** There are never any functions, so flushing them succeeds. */
function flushFunctions(_session: Session, [subcommand]: readonly Buffer[]): Reply {
  if (toKeyword(subcommand) === "FLUSH") return "OK";
  throw new RedisError("UNSUPPORTED", "FUNCTION is not supported: send the script with EVAL");
}

export function toTimeReply(nowMs: number): Reply {
  return [Buffer.from(String(Math.floor(nowMs / 1_000))), Buffer.from(String((nowMs % 1_000) * 1_000))];
}

const MAX_NAME_BYTES = 256;

/** The length is limited because a connection can retain its name for weeks. */
function parseName(argument: Buffer | undefined): string {
  const name = argument?.toString("latin1", 0, MAX_NAME_BYTES + 1) ?? "";
  if (name.length > MAX_NAME_BYTES)
    throw new RedisError("TOOLARGE", `name exceeds the limit of ${MAX_NAME_BYTES} bytes`);
  if (!/^[!-~]*$/.test(name))
    throw new RedisError("ERR", "Client names cannot contain spaces, newlines or special characters.");
  return name;
}

function toUtf8(argument: Buffer | undefined): string {
  return argument?.toString("utf8") ?? "";
}

const WRONG_PASSWORD = new RedisError("WRONGPASS", "invalid username-password pair or user is disabled.");
const AUTH_REQUIRED = new RedisError("NOAUTH", "Authentication required: AUTH USER PASSWORD");

export const PRE_AUTH_COMMANDS: ReadonlySet<string> = new Set(["HELLO", "AUTH", "QUIT", "RESET"]);

/** Validates a session command before it is queued in a transaction. Throws if its arity is wrong. */
export function checkSessionCommand(command: string, args: readonly Buffer[]): void {
  checkArity(command, SESSION_COMMANDS.get(command)?.[0] ?? -1, args);
}

/** Whether this is a command that does not access keys. RedisConnection handles some of them itself. */
export function isSessionCommand(command: string): boolean {
  return SESSION_COMMANDS.has(command) || ["COMMAND", "INFO", "MULTI", "EXEC", "DISCARD"].includes(command);
}

/** The arity has the same meaning as in Command. */
const SESSION_COMMANDS: ReadonlyMap<string, readonly [arity: number, handler: SessionHandler]> = new Map<
  string,
  readonly [number, SessionHandler]
>([
  ["HELLO", [-1, hello]],
  ["AUTH", [-2, auth]],
  ["SELECT", [2, select]],
  ["PING", [-1, ping]],
  ["ECHO", [2, (_session, [text]) => text!]],
  ["QUIT", [-1, () => "OK"]],
  ["RESET", [1, reset]],
  ["TIME", [1, (_session, _args, { nowMs }) => toTimeReply(nowMs())]],
  ["CLIENT", [-2, client]],
  ["CONFIG", [-2, config]],
  ["UNWATCH", [1, () => "OK"]],
  ["READONLY", [1, () => "OK"]],
  ["READWRITE", [1, () => "OK"]],
  ["FUNCTION", [-2, flushFunctions]],
]);
