import type { IncomingMessage, ServerResponse } from "node:http";
import { CLUSTER_USER } from "../../../common/api/credentials.ts";
import { LIVENESS_PATH, METRICS_PATH, READINESS_PATH } from "../../../common/api/deployment.ts";
import { REQUEST_ID_HEADER } from "../../../common/api/http.ts";
import { findRoute, ROUTES } from "../../../common/api/routes.ts";
import type { AuditLog } from "../../server/audit-log.ts";
import { onResponseDone } from "../express.ts";
import { isSafeMethod } from "../request.ts";
import type { AdminAuth } from "./auth.ts";

/**
 * Records the requests of the admin port in the audit log. It runs before routing, so it also sees requests that
 * reach no route.
 */

const PUBLIC_PATHS: ReadonlySet<string> = new Set([
  "/",
  "/openapi.json",
  LIVENESS_PATH,
  READINESS_PATH,
  METRICS_PATH,
]);

/** Whether a read reveals nothing about users or stored data. Tools poll these, so they are audited only if denied. */
function isPublic(path: string): boolean {
  return (
    PUBLIC_PATHS.has(path) || path.startsWith("/console/") || findRoute("GET", path)?.route.role === "public"
  );
}

const detailsByResponse = new WeakMap<ServerResponse, object>();

/** Adds the validated parameters of a change to its audit entry. They must not contain secrets, keys or values. */
export function addAuditDetails(response: ServerResponse, details: object): void {
  detailsByResponse.set(response, details);
}

/**
 * Logs the request when its response begins. If the client disconnects before that, the request may still take
 * effect, so it is logged both then and when its handler responds.
 */
export function auditRequest(
  request: IncomingMessage,
  response: ServerResponse,
  { auth, audit }: { readonly auth: AdminAuth; readonly audit: AuditLog },
): void {
  // Express rewrites the URL while it routes, and a closed socket has no address.
  const { method = "", url = "" } = request;
  const remote = request.socket.remoteAddress;
  const path = url.replace(/^\w+:\/\/[^/?#]*|[?#].*/gs, "");
  const isRoutine = isSafeMethod(method) && isPublic(path);
  let hasResponded = false;
  const record = (status: number | undefined): void => {
    if (hasResponded) return;
    hasResponded = status !== undefined;
    if (isRoutine && status !== 401 && status !== 403) return;
    const { principal, ...caller } = auth.identify(request);
    const entry = {
      listener: "admin",
      remote,
      ...caller,
      method,
      path: redactPath(path),
      status,
      requestId: response.getHeader(REQUEST_ID_HEADER)?.toString(),
      details: detailsByResponse.get(response),
    } as const;
    const isAdministrator = principal?.admin !== undefined || caller.user === CLUSTER_USER;
    if (status === 401 && principal === undefined) audit.authenticationFailed(entry);
    else audit.adminRequest(entry, { isAdministrator });
  };
  // No event reports a response to a closed connection, and `end` does not call `writeHead` then.
  const { writeHead, end } = response;
  response.writeHead = (...args: [status: number]) => {
    record(args[0]);
    return writeHead.apply(response, args);
  };
  response.end = ((...args: unknown[]) => {
    record(response.statusCode);
    return Reflect.apply(end, response, args) as ServerResponse;
  }) as typeof end;
  onResponseDone(response, () => record(undefined));
}

/** Enough for a route and a bucket name in which every byte is percent-encoded. */
const MAX_PATH_LENGTH = 800;

const KEYED_ROUTES = Object.values(ROUTES).flatMap((route) => ("names" in route ? route.path : []));
const KEY_IN_PATH = new RegExp(`(/(?:kv|items|${KEYED_ROUTES.join("|")})/[^/]*/).*`, "is");

/** Keeps the bucket but hides the key, which can be a secret itself, such as a session ID. */
function redactPath(path: string): string {
  return path.replace(KEY_IN_PATH, "$1*").slice(0, MAX_PATH_LENGTH);
}
