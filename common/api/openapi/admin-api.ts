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
function reads(operationId: string, summary: string, answer: TSchema, parameters: readonly Parameter[] = []) {
  const responses = { 200: { description: "As asked.", content: json(answer) } };
  return { operationId, summary, parameters, responses } satisfies Operation;
}

function changes(
  operationId: string,
  summary: string,
  { body, answer }: { body?: TSchema; answer: TSchema },
): Operation {
  const requestBody =
    body === undefined ? {} : { requestBody: { required: true, content: json(body) } as const };
  return { ...reads(operationId, summary, answer), ...requestBody, needsToken: true };
}

/** Describes a put or delete like the one on the client port, except that the context is required. */
function replaces(operationId: string, summary: string): Operation {
  const parameters = [BUCKET, KEY, { ...CONTEXT, required: true }];
  return {
    operationId,
    summary,
    parameters,
    responses: { 204: { description: "It is done." } },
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
  "Name or id of the node that the question is for. By default the asked one.",
  Type.String(),
);

const TRUE = Type.Literal(true);

const ready = reads("ready", "Whether this node serves clients", Readiness);
const repair = changes("repair", "Compare copies with every co-owner now, and copy what differs", {
  answer: AdminRepair,
});
const metrics = {
  operationId: "metrics",
  summary: "Metrics for Prometheus",
  responses: {
    200: { description: "In its text format.", content: { "text/plain": { schema: Type.String() } } },
  },
};

const adminApi: Api = {
  title: "DynamoKV, admin port",
  description: "Health, metrics and administration. Keep clients away from this port.",
  paths: {
    "/livez": {
      get: reads("live", "Whether the process answers", Type.Object({ live: Type.Literal(true) })),
    },
    "/readyz": {
      get: {
        ...ready,
        responses: { ...ready.responses, 503: { description: "Not now.", content: json(Readiness) } },
      },
    },
    "/metrics": { get: metrics },
    "/admin/v1/cluster": {
      get: reads("cluster", "The whole cluster, with a verdict in words", AdminCluster, [
        query("owners", "Adds the owners of each partition.", TRUE),
      ]),
    },
    "/admin/v1/status": { get: reads("status", "The node, its state, ring and hints", AdminStatus, [NODE]) },
    "/admin/v1/members": {
      get: reads("members", "What this node believes of each member and of other nodes", AdminMembers, [
        NODE,
      ]),
    },
    "/admin/v1/history": {
      get: reads("history", "How the node did in the last hour, in steps of ten seconds", AdminHistory, [
        NODE,
      ]),
    },
    "/admin/v1/ring": { get: reads("ring", "The whole ring document", AdminRing) },
    "/admin/v1/preference-list/{bucket}/{key}": {
      get: reads(
        "preferenceList",
        "Position, partition, owners and fallbacks of a key",
        AdminPreferenceList,
        [BUCKET, KEY],
      ),
    },
    "/admin/v1/replica/{bucket}/{key}": {
      get: reads("replica", "This node's own copy, without its values", AdminReplica, [BUCKET, KEY, NODE]),
    },
    "/admin/v1/partitions": {
      get: reads(
        "partitions",
        "Role, number of keys and root of each partition that this node holds",
        AdminPartitions,
      ),
    },
    "/admin/v1/anti-entropy": {
      post: {
        ...repair,
        parameters: [
          query("timeout_ms", "By default a minute.", Type.Integer({ minimum: 1, maximum: 3_600_000 })),
          query(
            "all",
            "All members that can be reached begin to compare, and the answer comes at once.",
            TRUE,
          ),
        ],
        responses: {
          ...repair.responses,
          202: {
            description: "These nodes have begun.",
            content: json(Type.Object({ nodes: Type.Array(Type.String()) })),
          },
        },
      },
    },
    "/admin/v1/stale-data/accept": {
      post: changes("acceptStaleData", "Make the restored copies of this node count", { answer: AcceptStaleDataResult }),
    },
    "/admin/v1/identity": {
      post: changes("adoptIdentity", "Give an empty node the id of a member whose volume is lost", {
        body: AdoptedIdentity,
        answer: AdoptedIdentity,
      }),
    },
    "/admin/v1/ring/bootstrap": {
      post: changes("bootstrapRing", "Form the ring", { body: BootstrapRingRequest, answer: BootstrapRingResult }),
    },
    "/admin/v1/ring/plan": {
      post: changes("planRingChange", "Say what a change of members would move; change nothing", {
        body: PlanRingChangeRequest,
        answer: RingPlan,
      }),
    },
    "/admin/v1/ring/changes": {
      post: changes("changeRing", "Begin a change of members: join, leave or replace", {
        body: RingChangeRequest,
        answer: RingChangeResult,
      }),
    },
    "/admin/v1/ring/changes/cancel": {
      post: changes("cancelRingChange", "Take back the change under way, before it has flipped", {
        body: CancelRingChangeRequest,
        answer: RingChangeResult,
      }),
    },
    "/admin/v1/ring/changes/current": {
      get: reads(
        "ringChange",
        "How far the change under way is",
        Type.Union([
          RingChangeProgress,
          Type.Object({}, { ...closed, description: "No change is under way." }),
        ]),
      ),
    },
    "/admin/v1/ring/recover": {
      post: changes("recoverRing", "Continue with the survivors after most members are lost for good", {
        body: RecoverRingRequest,
        answer: RecoverRingResult,
      }),
    },
    "/admin/v1/buckets": {
      get: reads("buckets", "The settings of buckets", BucketList),
      put: changes("setBuckets", "Set the whole list of these settings", {
        body: BucketList,
        answer: BucketListResult,
      }),
    },
    "/admin/v1/access": {
      get: {
        ...reads("access", "Users and their rights, with the version as ETag", AccessRules),
        needsToken: true,
      },
      put: {
        ...changes("setAccess", "Set all users and their rights", { body: AccessRules, answer: AccessVersion }),
        parameters: [
          {
            name: "If-Match",
            in: "header",
            description: 'The version that you have read, such as "12". "0" if there was none.',
            schema: Type.String(),
          },
        ],
      },
    },
    "/v1/scan": { get: { ...SCAN, needsToken: true } },
    "/v1/kv/{bucket}": { get: { ...LIST_KEYS, needsToken: true } },
    "/v1/kv/{bucket}/{key}": {
      get: {
        ...reads("showKey", "Show a key in one shape", Siblings, [BUCKET, KEY]),
        responses: { 200: { description: "As asked.", content: { [SIBLINGS_TYPE]: { schema: Siblings } } } },
        needsToken: true,
      },
      put: {
        ...replaces("replaceKey", "Write a value in the place of those that were shown"),
        requestBody: { required: true, content: VALUE },
      },
      delete: replaces("deleteKey", "Delete the values that were shown"),
    },
  },
};

export const adminDocument = (): object => openApiDocument(adminApi, ErrorBody);
