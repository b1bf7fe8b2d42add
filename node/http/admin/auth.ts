import { timingSafeEqual } from "node:crypto";
import type { IncomingMessage } from "node:http";
import { TLSSocket } from "node:tls";
import type { RequestHandler } from "express";
import {
  adminToken,
  CLUSTER_USER,
  TOKEN_HOLDER,
  verifyConsoleToken,
} from "../../../common/api/credentials.ts";
import { findRoute, type RouteMatch } from "../../../common/api/routes.ts";
import { type Permission, Principal } from "../../core/auth/acl.ts";
import { toClientName } from "../../core/version/item-name.ts";
import type { AuditSubject } from "../../server/audit-log.ts";
import type { Authenticator } from "../../server/authenticator.ts";
import { authorize, BASIC_SCHEME, verifyBasic } from "../auth.ts";
import { HttpError } from "../errors.ts";
import { isKvTarget, parseName } from "../params.ts";
import { isSafeMethod } from "../request.ts";

/**
 * Authentication and authorization on the admin port. A caller is a user of the ACL, with HTTP Basic, or has a
 * bearer token that is derived from the cluster secret (common/api/credentials.ts).
 */

export interface Caller extends Pick<AuditSubject, "credential" | "user" | "claimedUser"> {
  /** Undefined unless the credentials are valid. */
  readonly principal: Principal | undefined;
}

export class AdminAuth {
  readonly #keys: () => readonly Uint8Array[];
  readonly #authenticator: Authenticator;
  readonly #callers = new WeakMap<IncomingMessage, Caller>();

  /** @param keys The valid keys of the cluster secret, fetched for each request because it can be rotated. */
  constructor(keys: () => readonly Uint8Array[], authenticator: Authenticator) {
    this.#keys = keys;
    this.#authenticator = authenticator;
  }

  /** A request keeps its first result, so that the audit log names an administrator who removes themselves. */
  identify(request: IncomingMessage): Caller {
    const caller = this.#callers.get(request) ?? this.#verify(request.headers.authorization ?? "");
    this.#callers.set(request, caller);
    return caller;
  }

  /**
   * Admits only an administrator: with the `read` permission for a read, and with `write` for anything else.
   *
   * @throws HttpError 401 or 403
   */
  requireAdministrator(request: IncomingMessage, subject = "reads of user data"): Principal {
    const isRead = isSafeMethod(request.method ?? "");
    const { credential, principal } = this.identify(request);
    const isConsole = credential === "console_token";
    if (principal === undefined || (isConsole && !isRead && !isConsoleAction(request)))
      throw unauthorized(isRead ? subject : "admin writes", credential);
    if (principal.admin === "write" || (principal.admin === "read" && isRead)) return principal;
    const message = isConsole
      ? "this console token is read-only: run `dynamokv console` without --read-only"
      : `user ${principal.name} lacks the admin permission "${isRead ? "read" : "write"}"; see \`dynamokv user list\``;
    throw new HttpError(403, "forbidden", message);
  }

  /**
   * Middleware for the entire API. Every write requires an administrator, whatever its path. Over TLS, reads
   * do too, which closes that port to unauthenticated clients.
   */
  readonly protectApi: RequestHandler = (request, _response, next) => {
    if (!isSafeMethod(request.method) || request.socket instanceof TLSSocket)
      this.requireAdministrator(request, "admin reads over TLS");
    next();
  };

  /**
   * Admits only a caller who has the route's role.
   *
   * @throws HttpError 401 or 403
   */
  requireRole(request: IncomingMessage, { route: { role }, key }: RouteMatch): void {
    if (role === "reader") this.#requireReader(request, key);
    else if (role !== "public") this.requireAdministrator(request);
  }

  /** Admits a token, or a client that may read the key on the client port. Without a key, that is every bucket. */
  #requireReader(request: IncomingMessage, key: string | undefined): void {
    const { credential, principal } = this.identify(request);
    if (credential !== "password" && this.#authenticator.access().anonymous !== undefined) return;
    if (principal === undefined) throw unauthorized("reads of user data", credential);
    if (credential === "password")
      authorize(principal, "read", key === undefined ? undefined : toClientName(parseName(key)).bucket);
  }

  #verify(authorization: string): Caller {
    if (BASIC_SCHEME.test(authorization)) {
      const { name, user } = verifyBasic(authorization, this.#authenticator);
      return user === undefined
        ? {
            credential: "password",
            claimedUser: this.#authenticator.loggableName(name),
            principal: undefined,
          }
        : { credential: "password", user: name, principal: user.principal };
    }
    const token = /^Bearer ([\x21-\x7e]{1,256})$/i.exec(authorization)?.[1];
    if (token === undefined) return { credential: "none", principal: undefined };
    // The admin token has no dots.
    const credential = token.includes(".") ? "console_token" : "cluster_secret";
    const [admin] = this.#keys().flatMap((key) => permissionOfToken(token, key) ?? []);
    if (admin === undefined) return { credential, principal: undefined };
    return { credential, user: CLUSTER_USER, principal: new Principal(TOKEN_HOLDER, ALL_BUCKETS, admin) };
  }
}

const ALL_BUCKETS = [{ name: "*", permissions: ["read", "write"] }] as const;

/** Undefined unless the token is valid and was derived from this key. */
function permissionOfToken(token: string, key: Uint8Array): Permission | undefined {
  const [presented, expected] = [Buffer.from(token), Buffer.from(adminToken(key))];
  if (presented.length === expected.length && timingSafeEqual(presented, expected)) return "write";
  const role = verifyConsoleToken(token, key, Date.now());
  return role && (role === "editor" ? "write" : "read");
}

/**
 * The challenge never offers Basic. A browser would otherwise remember the password, and add it to requests
 * that other sites make.
 */
function unauthorized(subject: string, credential: Caller["credential"]): HttpError {
  const message =
    credential === "password"
      ? "invalid user name or password"
      : `${subject} require Authorization: an administrator's name and password (Basic), or the token ` +
        "derived from the cluster secret (Bearer)";
  return new HttpError(401, "unauthorized", message, ["WWW-Authenticate", 'Bearer realm="dynamokv admin"']);
}

/** Whether the web console offers this request to the `editor` role. */
function isConsoleAction({ method = "", url = "" }: IncomingMessage): boolean {
  return isKvTarget(url) || findRoute(method, url)?.route.role === "editor";
}
