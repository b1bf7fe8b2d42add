import { type TSchema, Type } from "typebox";
import { ErrorBody, Readiness } from "../admin.ts";
import { SCHEMAS } from "../admin-schemas.ts";
import { SIBLINGS_TYPE } from "../http.ts";
import { ADMIN_PREFIX, ROUTE_NAMES, type Route, type RouteName, ROUTES } from "../routes.ts";
import {
  BUCKET,
  CONSISTENT,
  CONTEXT,
  IF_ABSENT,
  IF_MATCH,
  KEY,
  LIST_BUCKETS,
  LIST_KEYS,
  NEW_ETAG,
  PRECONDITION_FAILED,
  forItems,
  READ_RANGE,
  SCAN,
  VALUE,
} from "./client-api.ts";
import { Siblings } from "./client-schemas.ts";
import { type Api, json, openApiDocument, type Operation, type Parameter } from "./document.ts";

/** The OpenAPI description of the admin port, except the web console. See docs/http.md. */

/** Describes a read-only operation that returns JSON. */
function readOperation(
  operationId: string,
  summary: string,
  response: TSchema,
  parameters: readonly Parameter[] = [],
) {
  const responses = { 200: { description: "Success.", content: json(response) } };
  return { operationId, summary, parameters, responses } satisfies Operation;
}

const IF_CURRENT: Parameter = {
  name: "If-Match",
  in: "header",
  description: "The ETag of the response that this update is based on.",
  schema: Type.String(),
};

function routeOperation(routeName: RouteName): Operation {
  const {
    role,
    names,
    query = {},
    isConditional,
    body,
    response,
    summary,
    description,
    errors,
  }: Route = ROUTES[routeName];
  const parameters = [
    ...(names === undefined ? [] : [BUCKET, KEY]),
    ...Object.entries(query).map(([name, { description: text, ...schema }]): Parameter => ({
      name,
      in: "query",
      description: text,
      schema,
    })),
    ...(isConditional ? [IF_CURRENT] : []),
  ];
  return {
    ...readOperation(routeName, summary, SCHEMAS[response], parameters),
    ...(body && { requestBody: { required: true, content: json(SCHEMAS[body]) } }),
    ...(description && { description }),
    ...(errors && { errors }),
    needsToken: role === "administrator" || role === "editor",
  };
}

function routePaths(): Api["paths"] {
  const paths: Record<string, Record<string, Operation>> = {};
  for (const name of ROUTE_NAMES) {
    const route: Route = ROUTES[name];
    const path = `${ADMIN_PREFIX}${route.path}${route.names === undefined ? "" : "/{bucket}/{key}"}`;
    paths[path] = { ...paths[path], [route.method.toLowerCase()]: routeOperation(name) };
    if (route.names === "key or item") paths[`${path}/{sort}`] = forItems(paths[path]);
  }
  return paths;
}

/** Describes a put or delete like the one on the client port, except that it needs a context or a condition. */
function keyWriteOperation(
  operationId: string,
  summary: string,
  conditions: readonly Parameter[],
): Operation {
  return {
    operationId,
    summary,
    description: "Requires either a context or a condition, except for a document, which accepts neither.",
    parameters: [BUCKET, KEY, CONTEXT, ...conditions],
    responses: { 204: { description: "Success.", headers: NEW_ETAG } },
    errors: { 412: PRECONDITION_FAILED },
    needsToken: true,
  };
}

const ready = {
  ...readOperation("ready", "Check whether this node is ready to serve clients", Readiness),
  description:
    "A node is not ready in the states `starting`, `no_ring`, `stale`, `draining` and `left`, after the cutover of its leave, or while it " +
    "denies all clients because it lacks the ACL. Without a quorum it stays ready, unless it was told that other nodes have one.",
};
const metrics = {
  operationId: "metrics",
  summary: "Get Prometheus metrics",
  responses: {
    200: {
      description: "Metrics in the Prometheus text format.",
      content: { "text/plain": { schema: Type.String() } },
    },
  },
};

const keyOperations: Api["paths"][string] = {
  get: {
    ...readOperation("getKey", "Get all values of a key in the siblings format", Siblings, [
      BUCKET,
      KEY,
      CONSISTENT,
    ]),
    responses: { 200: { description: "Success.", content: { [SIBLINGS_TYPE]: { schema: Siblings } } } },
    needsToken: true,
  },
  put: {
    ...keyWriteOperation("replaceKey", "Replace a document, or the values covered by the context", [
      IF_MATCH,
      IF_ABSENT,
    ]),
    requestBody: { required: true, content: VALUE },
  },
  delete: keyWriteOperation("deleteKey", "Delete a document, or the values covered by the context", [
    IF_MATCH,
  ]),
};

const adminApi: Api = {
  title: "DynamoKV admin API",
  description:
    "The admin port serves health checks, metrics and administration, and should not be exposed " +
    "to clients. Requests refer to nodes by ID, because names need not be unique. Missing or " +
    "wrong credentials are rejected with 401 `unauthorized`, and a missing permission with 403 `forbidden`.",
  paths: {
    "/livez": {
      get: readOperation(
        "live",
        "Check whether the process is responsive",
        Type.Object({ live: Type.Literal(true) }),
      ),
    },
    "/readyz": {
      get: {
        ...ready,
        responses: {
          ...ready.responses,
          503: { description: "The node is not ready.", content: json(Readiness) },
        },
      },
    },
    "/metrics": { get: metrics },
    ...routePaths(),
    "/v1/buckets": { get: { ...LIST_BUCKETS, needsToken: true } },
    "/v1/scan": { get: { ...SCAN, needsToken: true } },
    "/v1/kv/{bucket}": { get: { ...LIST_KEYS, needsToken: true } },
    "/v1/kv/{bucket}/{key}": keyOperations,
    "/v1/items/{bucket}/{key}/{sort}": forItems(keyOperations),
    "/v1/items/{bucket}/{key}": { get: { ...READ_RANGE, needsToken: true } },
  },
};

export const adminDocument = (): object => openApiDocument(adminApi, ErrorBody);
