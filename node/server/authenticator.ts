import { hash } from "node:crypto";
import type { IncomingHttpHeaders } from "node:http";
import { CLUSTER_USER, clusterPassword, PASSWORD_LENGTH_MIN } from "../../common/api/credentials.ts";
import type { Access, Caller, SignedIn } from "../core/auth/acl.ts";
import { BadRequest } from "../http/errors.ts";
import type { HttpObserver } from "../http/limits.ts";
import type { ConnectionState } from "../http/request.ts";

export interface SignInParts {
  readonly access: () => Access;
  /** The keys of the cluster secret that are valid now. */
  readonly clusterKeys: () => readonly Uint8Array[];
  /** Cluster time, in milliseconds since 1970. */
  readonly nowMs: () => number;
  readonly observer: Pick<HttpObserver, "letInAnonymously" | "denied">;
}

/** The cluster secret may change without the access document. So nothing is remembered for longer. */
const REMEMBERED_MS = 60_000;
/** Any other scheme is meant for a proxy on the way. */
const OWN_SCHEME = /^Basic(?: |$)/i;
const BASIC = /^Basic +([A-Za-z0-9+/]{1,1000}={0,2})$/i;

/**
 * Finds out who sends a request, by HTTP Basic (RFC 7617).
 * Intuition: a client sends the same header with every request. So each connection remembers the last one
 * that was good, and mostly two texts are compared. A hash is made only for the first request. Nothing is
 * shared between connections, so the time of an answer tells a stranger nothing about others.
 */
export class SignIns {
  readonly #parts: SignInParts;

  constructor(parts: SignInParts) {
    this.#parts = parts;
  }

  /** A BadRequest if nobody is let in like this. Wrong credentials are not taken for none. */
  callerOf({ authorization }: IncomingHttpHeaders, connection: ConnectionState): Caller | BadRequest {
    const access = this.#parts.access();
    if (authorization === undefined) return this.#anonymous(access);
    const known = connection.signIn;
    if (
      known?.authorization === authorization &&
      known.access === access &&
      performance.now() < known.untilMs
    )
      return known.caller;
    if (!OWN_SCHEME.test(authorization)) return this.#anonymous(access);
    const found = this.#checkHeader(authorization);
    if (found === undefined) return this.#deny(WRONG);
    const untilMs = performance.now() + found.untilMs - this.#parts.nowMs();
    connection.signIn = { authorization, access, caller: found.caller, untilMs };
    return found.caller;
  }

  #anonymous({ anonymous }: Access): Caller | BadRequest {
    if (anonymous === undefined) return this.#deny(MISSING);
    this.letInAnonymously();
    return anonymous;
  }

  #deny(refusal: BadRequest): BadRequest {
    this.#parts.observer.denied("unauthenticated");
    return refusal;
  }

  access(): Access {
    return this.#parts.access();
  }

  /** So that people see who would be shut out without anonymous access. */
  letInAnonymously(): void {
    this.#parts.observer.letInAnonymously();
  }

  /**
   * `sha256`: of the password, in hex. Undefined if the user or the password is unknown, or has ended. A
   * connection that has this answer checks again at `untilMs`, or when `access` changes.
   */
  check(name: string, sha256: string): SignedIn | undefined {
    const found = this.#find(name, sha256);
    const untilMs = this.#parts.nowMs() + REMEMBERED_MS;
    return found === undefined ? undefined : { ...found, untilMs: Math.min(found.untilMs, untilMs) };
  }

  #find(name: string, sha256: string): SignedIn | undefined {
    const access = this.#parts.access();
    if (name !== CLUSTER_USER) return access.signIn(name, sha256, this.#parts.nowMs());
    const isRight = this.#parts.clusterKeys().some((key) => hashOf(clusterPassword(key)) === sha256);
    return isRight ? { caller: access.cluster, untilMs: Infinity } : undefined;
  }

  #checkHeader(authorization: string): SignedIn | undefined {
    const text = Buffer.from(BASIC.exec(authorization)?.[1] ?? "", "base64").toString("utf8");
    const colon = text.indexOf(":");
    const password = text.slice(colon + 1);
    if (colon === -1 || password.length < PASSWORD_LENGTH_MIN) return undefined;
    // The hash comes first, so that an unknown name takes as long as a known one.
    const sha256 = hashOf(password);
    return this.check(text.slice(0, colon), sha256);
  }
}

function hashOf(password: string): string {
  return hash("sha256", password, "hex");
}

const MISSING = new BadRequest(
  401,
  "unauthenticated",
  "this cluster wants a user and a password: send Authorization: Basic, or set DYNAMOKV_USER and DYNAMOKV_PASSWORD",
);
const WRONG = new BadRequest(
  401,
  "unauthenticated",
  `no such user and password. A password has at least ${PASSWORD_LENGTH_MIN} characters, and may have ended`,
);

/** The user is known, and may not do this. It says nothing about what is stored. */
export const FORBIDDEN = {
  read: new BadRequest(403, "forbidden", "this client may not read here: see `dynamokv user list`"),
  write: new BadRequest(403, "forbidden", "this client may not write here: see `dynamokv user list`"),
} as const;
