import type { Request, RequestHandler, Response } from "express";
import type { AdminRing } from "../../../common/api/admin.ts";
import { SCHEMAS } from "../../../common/api/admin-schemas.ts";
import {
  ADMIN_PREFIX,
  findRoute,
  type QueryParameter,
  type Route,
  type RouteName,
  type RouteParams,
  type RouteResponse,
  routesAt,
} from "../../../common/api/routes.ts";
import { quote } from "../../core/codec/schema.ts";
import type { BucketKey } from "../../core/coordinator/types.ts";
import { isError } from "../../core/errors.ts";
import { HttpError } from "../errors.ts";
import { methodNotAllowed, sendError } from "../express.ts";
import { parseName } from "../params.ts";
import { checkNoBody } from "../request.ts";
import { validate } from "../validation.ts";
import { addAuditDetails } from "./audit.ts";
import type { AdminAuth } from "./auth.ts";
import { type AdminError, invalidBody, readJsonBody, toAdminErrorResponse } from "./bodies.ts";

/**
 * Serves the routes of common/api/routes.ts. It does all that they have in common: 405, authorization, validation,
 * the audit entry, forwarding to another node, and the response. The handlers are in handlers.ts.
 */

type Outcome<Body> = Body | AdminError | Promise<Body | AdminError>;

/** A handler gets valid parameters from an authorized caller. It may also throw HttpError. */
export type Handlers = {
  readonly [Name in RouteName]: (
    params: RouteParams<Name, BucketKey>,
    response: Response,
  ) => Outcome<RouteResponse<Name>>;
};

interface RouterDeps {
  readonly auth: Pick<AdminAuth, "requireRole">;
  /** Sends a read to another node. `path` is relative to ADMIN_PREFIX. */
  readonly forward: (node: string, path: string) => Promise<object>;
  /** The active ring, which a 409 includes. */
  readonly ring: () => AdminRing | undefined;
}

export function serveRoutes(handlers: Handlers, { auth, forward, ring }: RouterDeps): RequestHandler {
  return async (request, response, next) => {
    const [, path = "", query = ""] = /^([^?]*)\??(.*)$/s.exec(request.url)!;
    const match = findRoute(request.method, path);
    if (match === undefined) {
      const allowed = routesAt(path).flatMap(({ route: { method } }) =>
        method === "GET" ? ["GET", "HEAD"] : method,
      );
      return allowed.length === 0 ? next() : methodNotAllowed(...allowed)(request, response);
    }
    auth.requireRole(request, match);
    const { node, ...fields } = parseQuery(query, match.route);
    // Buckets and keys are arbitrary bytes, so Express could not decode them.
    const key = match.key === undefined ? undefined : parseName(match.key);
    const body = await parseBody(request, response, match.route);
    if (body !== undefined && !match.route.hasSecrets) addAuditDetails(response, body);
    const handle = handlers[match.name] as (params: object, response: Response) => Outcome<object>;
    const result = await (node === undefined
      ? handle(body ?? { ...fields, key }, response)
      : forward(String(node), path.slice(ADMIN_PREFIX.length)));
    if (isError(result)) sendError(response, toAdminErrorResponse(result as AdminError, ring));
    else response.json(result);
  };
}

async function parseBody(request: Request, response: Response, route: Route): Promise<object | undefined> {
  if (route.body !== undefined)
    return validate(SCHEMAS[route.body], await readJsonBody(request, response), invalidBody) as object;
  // An unread body would block the connection.
  checkNoBody(request);
  return undefined;
}

type QueryValue = string | number | true;

function parseQuery(text: string, { query = {} }: Route): Readonly<Record<string, QueryValue>> {
  const values: Record<string, QueryValue> = {};
  for (const [name, value] of new URLSearchParams(text)) {
    if (!Object.hasOwn(query, name)) {
      const advice = name === "node" ? ": send the request to that node directly" : "";
      const known = Object.keys(query).join(", ") || "none";
      throw invalidQuery(`unknown parameter ${quote(name)} (this route takes ${known})${advice}`);
    }
    if (name in values) throw invalidQuery(`${name} is repeated`);
    values[name] = parseQueryValue(name, value, query[name]!);
  }
  return values;
}

function parseQueryValue(name: string, text: string, parameter: QueryParameter): QueryValue {
  switch (parameter.type) {
    case "string":
      if (/^[\x21-\x7e]{1,128}$/.test(text)) return text;
      throw invalidQuery(`${name} must be 1 to 128 printable ASCII characters`);
    case "boolean":
      if (text === "true") return true;
      throw invalidQuery(`${name} must be true, or be omitted`);
    case "integer": {
      const { minimum, maximum } = parameter;
      if (/^\d+$/.test(text) && Number(text) >= minimum && Number(text) <= maximum) return Number(text);
      throw invalidQuery(`${name} must be an integer from ${minimum} to ${maximum}`);
    }
  }
}

function invalidQuery(message: string): HttpError {
  return new HttpError(400, "invalid_query", message);
}
