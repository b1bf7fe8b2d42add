import { type TSchema, Type } from "typebox";
import {
  AdminMembers,
  AdminPreferenceList,
  AdminQuotas,
  AdminRing,
  AdminStatus,
  AdoptedIdentity,
  BucketList,
  BucketListResult,
  ErrorBody,
  BootstrapRingRequest,
  BootstrapRingResult,
  AcceptStaleDataResult,
  PeerAddresses,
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
import {
  BUCKET,
  CONSISTENT,
  CONTEXT,
  IF_ABSENT,
  IF_MATCH,
  KEY,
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

/** Describes a put or delete like the one on the client port, except that it needs a context or a condition. */
function keyWriteOperation(
  operationId: string,
  summary: string,
  conditions: readonly Parameter[],
): Operation {
  return {
    operationId,
    summary,
    description: "Requires either a context or a condition.",
    parameters: [BUCKET, KEY, CONTEXT, ...conditions],
    responses: { 204: { description: "Success.", headers: NEW_ETAG } },
    errors: { 412: PRECONDITION_FAILED },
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
  "Name or ID of a node to forward the request to. If that node does not respond, the result is " +
    "503 `members_unreachable`.",
  Type.String(),
);

const TRUE = Type.Literal(true);

const ready = {
  ...readOperation("ready", "Check whether this node is ready to serve clients", Readiness),
  description:
    "A node is not ready in the states `starting`, `no_ring`, `stale`, `draining` and `left`, or while it " +
    "denies all clients because it lacks the ACL. Readiness never depends on a quorum.",
};
const repair = {
  ...writeOperation("repair", "Run anti-entropy with every peer replica now", {
    response: AdminRepair,
  }),
  description:
    "The node runs one exchange at a time, and stops if the caller disconnects. The response is " +
    "200 even if an exchange failed, so check each `status`. `dynamokv repair` sends this request " +
    "to each node in turn.",
  errors: {
    409: "`busy`: an exchange is already in progress.",
  },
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

const replicaOperations = {
  get: {
    ...readOperation("replica", "Get the metadata of this node's replica of a key", AdminReplica, [
      BUCKET,
      KEY,
      NODE,
    ]),
    description:
      "Unless anonymous clients may read, this requires the token or a user who may read the bucket.",
    errors: {
      404: "`no_replica`: this node does not store the key.",
      503: "`storage_failed`: the disk failed or did not respond within 10 seconds.",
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
    ...keyWriteOperation("replaceKey", "Replace the values covered by the context", [IF_MATCH, IF_ABSENT]),
    requestBody: { required: true, content: VALUE },
  },
  delete: keyWriteOperation("deleteKey", "Delete the values covered by the context", [IF_MATCH]),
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
    "/admin/v1/cluster": {
      get: {
        ...readOperation("cluster", "Get the state and health of the cluster", AdminCluster, [
          query("owners", "Include the owners of each partition.", TRUE),
        ]),
        description:
          "The node queries all other nodes and waits for up to 800 ms. It does so at most once a " +
          "second, and callers share the result.",
      },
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
    "/admin/v1/ring": {
      get: {
        ...readOperation("ring", "Get the ring document", AdminRing),
        errors: {
          404: "`no_ring`: this node is not in a ring.",
        },
      },
    },
    "/admin/v1/preference-list/{bucket}/{key}": {
      get: {
        ...readOperation(
          "preferenceList",
          "Get the position, partition, owners and fallback nodes of a key",
          AdminPreferenceList,
          [BUCKET, KEY],
        ),
        description: "The items of the key have the same partition, owners and fallback nodes.",
        errors: {
          503: "`no_ring`: this node is not in a ring.",
        },
      },
    },
    "/admin/v1/replica/{bucket}/{key}": replicaOperations,
    "/admin/v1/replica/{bucket}/{key}/{sort}": forItems(replicaOperations),
    "/admin/v1/partitions": {
      get: {
        ...readOperation(
          "partitions",
          "List the role, key count and Merkle root of each partition on this node",
          AdminPartitions,
        ),
        description:
          "Hints are not included. Unless anonymous clients may read, this requires the token or a user who " +
          "may read all buckets.",
        errors: {
          503: "`no_ring`, or `storage_failed` if the disk failed or did not respond within 10 seconds.",
        },
      },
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
      post: {
        ...writeOperation("acceptStaleData", "Accept this node's stale data after a restore", {
          response: AcceptStaleDataResult,
        }),
        description:
          "The node serves its data although its tombstone GC epoch is behind, so deleted keys can " +
          "reappear. The request also succeeds if the data is not stale.",
      },
    },
    "/admin/v1/identity": {
      post: {
        ...writeOperation("adoptIdentity", "Assign an empty node the ID of a member whose volume was lost", {
          body: AdoptedIdentity,
          response: AdoptedIdentity,
        }),
        description: "The node restarts as that member, and the other replicas refill it.",
        errors: {
          409: "`identity_rejected`: the message gives the reason.",
        },
      },
    },
    "/admin/v1/peers/dial": {
      post: {
        ...writeOperation("dialPeers", "Connect to other nodes at the given addresses", {
          body: PeerAddresses,
          response: PeerAddresses,
        }),
        description:
          "For nodes whose advertised names still resolve to old addresses. The node dials each address " +
          "once, and responds without waiting. `GET /admin/v1/members` shows the result.",
      },
    },
    "/admin/v1/ring/bootstrap": {
      post: {
        ...writeOperation("bootstrapRing", "Bootstrap the ring", {
          body: BootstrapRingRequest,
          response: BootstrapRingResult,
        }),
        description:
          "Send this to one of the members. There must be at least as many members as replicas, and " +
          "each must be reachable and have no ring. The request is idempotent, and succeeds once all " +
          "members have persisted the ring.",
        errors: {
          409: "`ring_exists`: a member has another ring.",
          503: "`members_unreachable`: no node is serving yet. Retry.",
        },
      },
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
      post: {
        ...writeOperation("changeRing", "Start a membership change: join, leave or replace", {
          body: RingChangeRequest,
          response: RingChangeResult,
        }),
        description:
          "Send this to any member. It succeeds once a majority has decided to start the change, which " +
          "then completes on its own.",
        errors: {
          400:
            "`nothing_to_change`, `invalid_change_type`, `replacement_count_mismatch`, `duplicate_node` " +
            "or `invalid_document`: the listed nodes do not form a valid change of this type.",
          409:
            "`stale_epoch` or `concurrent_change`: retry with the epoch of the `ring` in the response. " +
            "`change_in_progress`: only one change can run at a time. `unknown_node`, `already_member`, " +
            "`too_few_members` or `too_many_members`: the change does not fit the ring. `not_joinable`: a " +
            "joining node is unreachable, still starting, too old a version, or has data from an earlier " +
            "membership.",
          503:
            "`consensus_timeout`: no majority decided in time; retry with the same `changeId`. `no_ring`: " +
            "this node is not in a ring.",
        },
      },
    },
    "/admin/v1/ring/changes/cancel": {
      post: {
        ...writeOperation("cancelRingChange", "Cancel the current membership change before its cutover", {
          body: CancelRingChangeRequest,
          response: RingChangeResult,
        }),
        errors: {
          409:
            "`no_change`: no change is in progress. `change_id_mismatch`: another change is. " +
            "`invalid_phase`: the change is past its cutover and must finish.",
        },
      },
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
      post: {
        ...writeOperation(
          "recoverRing",
          "Recover the ring from the surviving members after a majority is permanently lost",
          {
            body: RecoverRingRequest,
            response: RecoverRingResult,
          },
        ),
        description:
          "Use this only if no majority can be reached any more. Pass the generation and epoch of the " +
          "latest ring that any survivor has. It succeeds once every survivor has accepted the next " +
          "generation.",
        errors: {
          409:
            "`majority_survives`: use a leave or replace instead. `unknown_node` or `stale_epoch`: the " +
            "request does not match the ring.",
          503: "`members_unreachable` or `consensus_timeout`: retry.",
        },
      },
    },
    "/admin/v1/buckets": {
      get: readOperation("buckets", "Get the bucket settings", BucketList),
      put: {
        ...writeOperation("setBuckets", "Replace all bucket settings", {
          body: BucketList,
          response: BucketListResult,
        }),
        description:
          "Buckets that are not listed lose their settings. The request succeeds once a majority of the " +
          "members has the list.",
        errors: {
          409:
            "`stale_epoch` or `concurrent_change`: read the list again. `change_in_progress`: wait for " +
            "the membership change to finish.",
          503: "`consensus_timeout` or `no_ring`: retry, on another member if necessary.",
        },
      },
    },
    "/admin/v1/quotas": {
      get: readOperation("quotas", "Get the usage of the buckets that have a quota", AdminQuotas),
    },
    "/admin/v1/access": {
      get: {
        ...readOperation("access", "Get the users and their permissions, with an ETag", AccessRules),
        needsToken: true,
      },
      put: {
        ...writeOperation("setAccess", "Replace all users and their permissions", {
          body: AccessRules,
          response: AccessVersion,
        }),
        description:
          "Send this to any one node; the others follow within seconds. The document is limited to 1 " +
          "MiB.",
        errors: {
          409: "`busy`: nothing was changed. Retry.",
          412: "`version_conflict`: the ACL has changed. Read it again.",
          428: "`precondition_required`: `If-Match` is missing.",
        },
        parameters: [
          {
            name: "If-Match",
            in: "header",
            description: "The ETag of the response that this update is based on.",
            schema: Type.String(),
          },
        ],
      },
    },
    "/v1/scan": { get: { ...SCAN, needsToken: true } },
    "/v1/kv/{bucket}": { get: { ...LIST_KEYS, needsToken: true } },
    "/v1/kv/{bucket}/{key}": keyOperations,
    "/v1/items/{bucket}/{key}/{sort}": forItems(keyOperations),
    "/v1/items/{bucket}/{key}": { get: { ...READ_RANGE, needsToken: true } },
  },
};

export const adminDocument = (): object => openApiDocument(adminApi, ErrorBody);
