import { type TSchema, Type } from "typebox";
import {
  AdminMembers,
  AdminPreferenceList,
  AdminRing,
  AdminStatus,
  AdoptedIdentity,
  BucketList,
  BucketListResult,
  ErrorBody,
  BootstrapRingRequest,
  BootstrapRingResult,
  AcceptStaleDataResult,
  Readiness,
} from "../admin.ts";
import { AccessRules, AccessVersion } from "../auth.ts";
import { AdminCluster } from "../cluster.ts";
import { SIBLINGS_TYPE } from "../http.ts";
import { AdminHistory, AdminPartitions, AdminRepair, AdminReplica } from "../replicas.ts";
import {
  CancelRingChangeRequest,
  PlanRingChangeRequest,
  RecoverRingRequest,
  RecoverRingResult,
  RingChangeProgress,
  RingChangeRequest,
  RingChangeResult,
  RingPlan,
} from "../ring.ts";
import { closed } from "../schema.ts";
import { BUCKET, CONTEXT, KEY, LIST_KEYS, SCAN, VALUE } from "./client-api.ts";
import { Siblings } from "./client-schemas.ts";
import { type Api, json, openApiDocument, type Operation, type Parameter } from "./document.ts";

/** The OpenAPI description of the admin port, except the web console. See docs/reference/http-api.md. */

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

function writeOperation(
  operationId: string,
  summary: string,
  { body, response }: { body?: TSchema; response: TSchema },
): Operation {
  const requestBody =
    body === undefined ? {} : { requestBody: { required: true, content: json(body) } as const };
  return { ...readOperation(operationId, summary, response), ...requestBody, needsToken: true };
}

/** Describes a put or delete like the one on the client port, except that the context is required. */
function keyWriteOperation(operationId: string, summary: string): Operation {
  const parameters = [BUCKET, KEY, { ...CONTEXT, required: true }];
  return {
    operationId,
    summary,
    parameters,
    responses: { 204: { description: "Success." } },
    needsToken: true,
  };
}

const query = (name: string, description: string, schema: TSchema): Parameter => ({
  name,
  in: "query",
  description,
  schema,
});
/** On the operations that take this parameter, the receiving node forwards the request to the named node. */
const NODE = query(
  "node",
  "Name or ID of the node to query. Defaults to the node that receives the request.",
  Type.String(),
);

const TRUE = Type.Literal(true);

const ready = readOperation("ready", "Check whether this node is ready to serve clients", Readiness);
const repair = writeOperation("repair", "Run anti-entropy with every peer replica now", {
  response: AdminRepair,
});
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

const adminApi: Api = {
  title: "DynamoKV admin API",
  description: "Health, metrics and administration. Do not expose this port to clients.",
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
    "/admin/v1/cluster": {
      get: readOperation("cluster", "Get the state and health of the cluster", AdminCluster, [
        query("owners", "Include the owners of each partition.", TRUE),
      ]),
    },
    "/admin/v1/status": {
      get: readOperation("status", "Get the node's state, ring and hints", AdminStatus, [NODE]),
    },
    "/admin/v1/members": {
      get: readOperation(
        "members",
        "List the members and other known nodes, with their status as seen by this node",
        AdminMembers,
        [NODE],
      ),
    },
    "/admin/v1/history": {
      get: readOperation(
        "history",
        "Get the node's metrics for the last hour, at ten-second intervals",
        AdminHistory,
        [NODE],
      ),
    },
    "/admin/v1/ring": { get: readOperation("ring", "Get the ring document", AdminRing) },
    "/admin/v1/preference-list/{bucket}/{key}": {
      get: readOperation(
        "preferenceList",
        "Get the position, partition, owners and fallback nodes of a key",
        AdminPreferenceList,
        [BUCKET, KEY],
      ),
    },
    "/admin/v1/replica/{bucket}/{key}": {
      get: readOperation("replica", "Get the metadata of this node's replica of a key", AdminReplica, [
        BUCKET,
        KEY,
        NODE,
      ]),
    },
    "/admin/v1/partitions": {
      get: readOperation(
        "partitions",
        "List the role, key count and Merkle root of each partition on this node",
        AdminPartitions,
      ),
    },
    "/admin/v1/anti-entropy": {
      post: {
        ...repair,
        parameters: [
          query(
            "timeout_ms",
            "Timeout in milliseconds. Defaults to one minute.",
            Type.Integer({ minimum: 1, maximum: 3_600_000 }),
          ),
          query(
            "all",
            "Start anti-entropy on all reachable members and respond without waiting for it to finish.",
            TRUE,
          ),
        ],
        responses: {
          ...repair.responses,
          202: {
            description: "The nodes that have started anti-entropy.",
            content: json(Type.Object({ nodes: Type.Array(Type.String()) })),
          },
        },
      },
    },
    "/admin/v1/stale-data/accept": {
      post: writeOperation("acceptStaleData", "Accept this node's stale data after a restore", {
        response: AcceptStaleDataResult,
      }),
    },
    "/admin/v1/identity": {
      post: writeOperation("adoptIdentity", "Assign an empty node the ID of a member whose volume was lost", {
        body: AdoptedIdentity,
        response: AdoptedIdentity,
      }),
    },
    "/admin/v1/ring/bootstrap": {
      post: writeOperation("bootstrapRing", "Bootstrap the ring", {
        body: BootstrapRingRequest,
        response: BootstrapRingResult,
      }),
    },
    "/admin/v1/ring/plan": {
      post: writeOperation(
        "planRingChange",
        "Preview the data movement of a membership change without applying it",
        {
          body: PlanRingChangeRequest,
          response: RingPlan,
        },
      ),
    },
    "/admin/v1/ring/changes": {
      post: writeOperation("changeRing", "Start a membership change: join, leave or replace", {
        body: RingChangeRequest,
        response: RingChangeResult,
      }),
    },
    "/admin/v1/ring/changes/cancel": {
      post: writeOperation("cancelRingChange", "Cancel the current membership change before its cutover", {
        body: CancelRingChangeRequest,
        response: RingChangeResult,
      }),
    },
    "/admin/v1/ring/changes/current": {
      get: readOperation(
        "ringChange",
        "Get the progress of the current membership change",
        Type.Union([
          RingChangeProgress,
          Type.Object({}, { ...closed, description: "No change is in progress." }),
        ]),
      ),
    },
    "/admin/v1/ring/recover": {
      post: writeOperation(
        "recoverRing",
        "Recover the ring from the surviving members after a majority is permanently lost",
        {
          body: RecoverRingRequest,
          response: RecoverRingResult,
        },
      ),
    },
    "/admin/v1/buckets": {
      get: readOperation("buckets", "Get the bucket settings", BucketList),
      put: writeOperation("setBuckets", "Replace all bucket settings", {
        body: BucketList,
        response: BucketListResult,
      }),
    },
    "/admin/v1/access": {
      get: {
        ...readOperation(
          "access",
          "Get the users and their permissions, with the ACL version as ETag",
          AccessRules,
        ),
        needsToken: true,
      },
      put: {
        ...writeOperation("setAccess", "Replace all users and their permissions", {
          body: AccessRules,
          response: AccessVersion,
        }),
        parameters: [
          {
            name: "If-Match",
            in: "header",
            description:
              'The ACL version that this update is based on, such as "12", or "0" if there is no ACL yet.',
            schema: Type.String(),
          },
        ],
      },
    },
    "/v1/scan": { get: { ...SCAN, needsToken: true } },
    "/v1/kv/{bucket}": { get: { ...LIST_KEYS, needsToken: true } },
    "/v1/kv/{bucket}/{key}": {
      get: {
        ...readOperation("getKey", "Get all values of a key in the siblings format", Siblings, [BUCKET, KEY]),
        responses: { 200: { description: "Success.", content: { [SIBLINGS_TYPE]: { schema: Siblings } } } },
        needsToken: true,
      },
      put: {
        ...keyWriteOperation("replaceKey", "Replace the values covered by the context"),
        requestBody: { required: true, content: VALUE },
      },
      delete: keyWriteOperation("deleteKey", "Delete the values covered by the context"),
    },
  },
};

export const adminDocument = (): object => openApiDocument(adminApi, ErrorBody);
