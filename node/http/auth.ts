import type { IncomingMessage } from "node:http";
import { MIN_PASSWORD_LENGTH } from "../../common/api/credentials.ts";
import { type Authentication, explainDenial, type Permission, type Principal } from "../core/auth/acl.ts";
import { hashPassword, type Authenticator } from "../server/authenticator.ts";
import { HttpError } from "./errors.ts";
import { connectionState } from "./request.ts";

/** Credentials in any other scheme are assumed to be meant for a proxy. */
export const BASIC_SCHEME = /^Basic(?: |$)/i;
const BASIC = /^Basic +([A-Za-z0-9+/]{1,1000}={0,2})$/i;

const CHALLENGE = ["WWW-Authenticate", 'Basic realm="dynamokv", charset="UTF-8"'];
const MISSING_CREDENTIALS = new HttpError(
  401,
  "unauthenticated",
  "authentication required: send Authorization: Basic, or set DYNAMOKV_USER and DYNAMOKV_PASSWORD",
  CHALLENGE,
);
const INVALID_CREDENTIALS = new HttpError(
  401,
  "unauthenticated",
  "invalid user name or password: the password may have expired, and must have at least " +
    `${MIN_PASSWORD_LENGTH} characters`,
  CHALLENGE,
);

/**
 * HTTP Basic authentication (RFC 7617). A client sends the same header with every request, so each connection
 * caches the last valid one and only its first request is hashed. Connections share nothing, so response
 * times reveal nothing about other clients.
 *
 * @param nowMs Returns cluster time, in milliseconds since the Unix epoch.
 * @throws HttpError 401. Invalid credentials are never treated as an anonymous request.
 */
export function authenticate(
  { headers: { authorization }, socket }: Pick<IncomingMessage, "headers" | "socket">,
  authenticator: Authenticator,
  nowMs: () => number,
): Principal {
  const access = authenticator.access();
  if (authorization === undefined) return authenticateAnonymous(socket, authenticator);
  const connection = connectionState(socket);
  const cached = connection.cachedAuth;
  if (
    cached?.authorization === authorization &&
    cached.access === access &&
    performance.now() < cached.untilMs
  )
    return cached.principal;
  if (!BASIC_SCHEME.test(authorization)) return authenticateAnonymous(socket, authenticator);
  const { name, user } = verifyBasic(authorization, authenticator);
  if (user === undefined) {
    authenticator.recordFailure("client", socket.remoteAddress, name);
    throw INVALID_CREDENTIALS;
  }
  const untilMs = performance.now() + user.untilMs - nowMs();
  connection.cachedAuth = { authorization, access, principal: user.principal, untilMs };
  return user.principal;
}

function authenticateAnonymous(socket: IncomingMessage["socket"], authenticator: Authenticator): Principal {
  const { anonymous } = authenticator.access();
  if (anonymous === undefined) {
    authenticator.recordFailure("client", socket.remoteAddress, undefined);
    throw MISSING_CREDENTIALS;
  }
  authenticator.recordAnonymousAccess();
  return anonymous;
}

/** Checks an Authorization header. `user` is undefined if it is invalid, and `name` is empty if it is malformed. */
export function verifyBasic(
  authorization: string,
  authenticator: Authenticator,
): { name: string; user: Authentication | undefined } {
  const text = Buffer.from(BASIC.exec(authorization)?.[1] ?? "", "base64").toString("utf8");
  const colon = text.indexOf(":");
  if (colon === -1) return { name: "", user: undefined };
  const [name, password] = [text.slice(0, colon), text.slice(colon + 1)];
  if (password.length < MIN_PASSWORD_LENGTH) return { name, user: undefined };
  // Hash before the lookup, so that an unknown user takes as long as a known one.
  return { name, user: authenticator.check(name, hashPassword(password)) };
}

/**
 * @param bucket Undefined for a request that spans all buckets.
 * @throws HttpError 403, which reveals nothing about what is stored.
 */
export function authorize(
  principal: Principal,
  permission: Permission,
  bucket: Uint8Array | undefined,
): void {
  if (principal.hasPermission(permission, bucket)) return;
  throw new HttpError(403, "forbidden", explainDenial(principal.name, permission, bucket));
}
