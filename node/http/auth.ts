import type { IncomingHttpHeaders } from "node:http";
import { MIN_PASSWORD_LENGTH } from "../../common/api/credentials.ts";
import type { Access, Caller, Right, SignedIn } from "../core/auth/acl.ts";
import { hashPassword, type SignIns } from "../server/authenticator.ts";
import { HttpError } from "./errors.ts";
import type { ConnectionState } from "./request.ts";

/** Credentials in any other scheme are assumed to be meant for a proxy. */
const OWN_SCHEME = /^Basic(?: |$)/i;
const BASIC = /^Basic +([A-Za-z0-9+/]{1,1000}={0,2})$/i;

const CHALLENGE = ["WWW-Authenticate", 'Basic realm="dynamokv", charset="UTF-8"'];
const MISSING = new HttpError(
  401,
  "unauthenticated",
  "this cluster wants a user and a password: send Authorization: Basic, or set DYNAMOKV_USER and DYNAMOKV_PASSWORD",
  CHALLENGE,
);
const WRONG = new HttpError(
  401,
  "unauthenticated",
  `no such user and password. A password has at least ${MIN_PASSWORD_LENGTH} characters, and may have ended`,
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
  { authorization }: IncomingHttpHeaders,
  connection: ConnectionState,
  signIns: SignIns,
  nowMs: () => number,
): Caller {
  const access = signIns.access();
  if (authorization === undefined) return anonymousCaller(access, signIns);
  const cached = connection.signIn;
  if (
    cached?.authorization === authorization &&
    cached.access === access &&
    performance.now() < cached.untilMs
  )
    return cached.caller;
  if (!OWN_SCHEME.test(authorization)) return anonymousCaller(access, signIns);
  const user = verifyCredentials(authorization, signIns);
  if (user === undefined) throw WRONG;
  const untilMs = performance.now() + user.untilMs - nowMs();
  connection.signIn = { authorization, access, caller: user.caller, untilMs };
  return user.caller;
}

function anonymousCaller({ anonymous }: Access, signIns: SignIns): Caller {
  if (anonymous === undefined) throw MISSING;
  signIns.letInAnonymously();
  return anonymous;
}

function verifyCredentials(authorization: string, signIns: SignIns): SignedIn | undefined {
  const text = Buffer.from(BASIC.exec(authorization)?.[1] ?? "", "base64").toString("utf8");
  const colon = text.indexOf(":");
  const password = text.slice(colon + 1);
  if (colon === -1 || password.length < MIN_PASSWORD_LENGTH) return undefined;
  // Hash before the lookup, so that an unknown user takes as long as a known one.
  return signIns.check(text.slice(0, colon), hashPassword(password));
}

/**
 * @param bucket Undefined for a request that spans all buckets.
 * @throws HttpError 403, which reveals nothing about what is stored.
 */
export function authorize(caller: Caller, right: Right, bucket: Uint8Array | undefined): void {
  if (!caller.may(right, bucket))
    throw new HttpError(403, "forbidden", `this client may not ${right} here: see \`dynamokv user list\``);
}
