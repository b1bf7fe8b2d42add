/**
 * The routes of the admin API. This table drives the node's router, authorization and audit log, the OpenAPI
 * document, the methods of `AdminClient`, and the console's calls.
 *
 * It is plain data that refers to schemas by name, so that clients and browsers can load it without TypeBox.
 */
import type { Schemas } from "./admin-schemas.ts";
import type { Infer } from "./schema.ts";

export const ADMIN_PREFIX = "/admin/v1/";

export type Route = RouteFields &
  (
    | { readonly method: "GET"; readonly role: "public" | "reader" | "administrator"; readonly body?: never }
    | ({ readonly method: "POST" | "PUT"; readonly role: "administrator" | "editor" } & Input)
  );

/** The handler of a route with a body gets nothing else, so a query or a key would be ignored. */
type Input =
  | { readonly body?: never }
  | { readonly body: keyof Schemas; readonly query?: never; readonly names?: never };

interface RouteFields {
  /** Relative to ADMIN_PREFIX. */
  readonly path: string;
  /**
   * Who may call the route. Over TLS, every route also requires an administrator.
   *
   * - `public`: anyone. For status that reveals nothing about users or stored data, and that tools poll. These
   *   are the only requests that are not audited, unless they are denied.
   * - `reader`: a token, or a client that may read the key's bucket, or all buckets if the route has no key.
   * - `administrator`: a user with the admin permission, or the admin token. Any console token may read.
   * - `editor`: like `administrator`, but the console's `editor` token may make this change too.
   */
  readonly role: string;
  /** The path continues with `/{bucket}/{key}`. With "key or item", `/{sort}` may follow. */
  readonly names?: "key" | "key or item";
  /** Optional parameters, as JSON schemas. Any other parameter is rejected. */
  readonly query?: Readonly<Record<string, QueryParameter>>;
  /** Keeps the body out of the audit log. */
  readonly hasSecrets?: true;
  /** The request must have an If-Match header. */
  readonly isConditional?: true;
  readonly response: keyof Schemas;
  readonly summary: string;
  readonly description?: string;
  /** The error codes that are specific to this route, by HTTP status. */
  readonly errors?: Readonly<Record<number, string>>;
}

export type QueryParameter = { readonly description: string } & (
  | { readonly type: "string" }
  | { readonly type: "boolean"; readonly const: true }
  | { readonly type: "integer"; readonly minimum: number; readonly maximum: number }
);

/** A route with this parameter is served on the other node by the `NodeStatus` method of the same name. */
const node = {
  type: "string",
  description:
    "Name or ID of a node to forward the request to. If that node does not respond, the result is " +
    "503 `members_unreachable`.",
} as const;

const NO_RING = "`no_ring`: this node is not in a ring.";

export const ROUTES = {
  cluster: {
    method: "GET",
    path: "cluster",
    role: "public",
    query: { owners: { type: "boolean", const: true, description: "Include the owners of each partition." } },
    response: "AdminCluster",
    summary: "Get the state and health of the cluster",
    description:
      "The node queries all other nodes and waits for up to 800 ms. It does so at most once a second, and " +
      "callers share the result.",
  },
  status: {
    method: "GET",
    path: "status",
    role: "public",
    query: { node },
    response: "AdminStatus",
    summary: "Get the node's state, ring and hints",
  },
  members: {
    method: "GET",
    path: "members",
    role: "public",
    query: { node },
    response: "AdminMembers",
    summary: "List the members and other known nodes, with their status as seen by this node",
  },
  history: {
    method: "GET",
    path: "history",
    role: "public",
    query: { node },
    response: "AdminHistory",
    summary: "Get the node's metrics for the last hour, at ten-second intervals",
  },
  top: {
    method: "GET",
    path: "top",
    role: "administrator",
    query: {
      seconds: {
        type: "integer",
        minimum: 1,
        maximum: 60,
        description: "How long to count. Defaults to 10.",
      },
      limit: {
        type: "integer",
        minimum: 1,
        maximum: 50,
        description: "The length of each list. Defaults to 10.",
      },
    },
    response: "AdminTop",
    summary: "Find the keys, buckets and users with the most requests",
    description:
      "All members count the HTTP and Redis requests that they receive, including those that they reject, and the " +
      "response follows when they have finished. A node takes part in at most four counts at once.",
  },
  ring: {
    method: "GET",
    path: "ring",
    role: "public",
    response: "AdminRing",
    summary: "Get the ring document",
    errors: { 404: NO_RING },
  },
  preferenceList: {
    method: "GET",
    path: "preference-list",
    role: "public",
    names: "key",
    response: "AdminPreferenceList",
    summary: "Get the position, partition, owners and fallback nodes of a key",
    description: "The items of the key have the same partition, owners and fallback nodes.",
    errors: { 503: NO_RING },
  },
  replica: {
    method: "GET",
    path: "replica",
    role: "reader",
    names: "key or item",
    query: { node },
    response: "AdminReplica",
    summary: "Get the metadata of this node's replica of a key",
    description:
      "Unless anonymous clients may read, this requires the token or a user who may read the bucket.",
    errors: {
      404: "`no_replica`: this node does not store the key.",
      503: "`storage_failed`: the disk failed or did not respond within 10 seconds.",
    },
  },
  partitions: {
    method: "GET",
    path: "partitions",
    // A Merkle root allows offline guessing of the values below it.
    role: "reader",
    response: "AdminPartitions",
    summary: "List the role, key count and Merkle root of each partition on this node",
    description:
      "Hints are not included. Unless anonymous clients may read, this requires the token or a user who " +
      "may read all buckets.",
    errors: {
      503: "`no_ring`, or `storage_failed` if the disk failed or did not respond within 10 seconds.",
    },
  },
  repair: {
    method: "POST",
    path: "anti-entropy",
    role: "administrator",
    query: {
      timeout_ms: {
        type: "integer",
        minimum: 1,
        maximum: 3_600_000,
        description:
          "How long an exchange may go without progress, and how long the node waits for a busy peer, in " +
          "milliseconds. Defaults to one minute. The whole repair can take much longer.",
      },
    },
    response: "AdminRepair",
    summary: "Run anti-entropy with every peer replica now",
    description:
      "The node runs one exchange at a time, and stops if the caller disconnects. The response is 200 even " +
      "if an exchange failed, so check each `status`. `dynamokv repair` sends this request to each node in turn.",
    errors: { 409: "`busy`: an exchange is already in progress." },
  },
  startAntiEntropy: {
    method: "POST",
    path: "anti-entropy/all",
    role: "editor",
    response: "AntiEntropyStarted",
    summary: "Start anti-entropy on all reachable members, without waiting for it to finish",
  },
  acceptStaleData: {
    method: "POST",
    path: "stale-data/accept",
    role: "administrator",
    response: "AcceptStaleDataResult",
    summary: "Accept this node's stale data after a restore",
    description:
      "The node serves its data although its tombstone GC epoch is behind, so deleted keys can reappear. " +
      "The request also succeeds if the data is not stale.",
  },
  quarantineRecords: {
    method: "POST",
    path: "undecodable-records/quarantine",
    role: "administrator",
    response: "QuarantinedRecords",
    summary: "Move the records that this node cannot decode into files",
    description:
      "The node then repairs their keys from the other owners, or reports them as lost. The request also " +
      "succeeds if it has found no such record.",
    errors: { 503: "`storage_failed`: a file or the database could not be written. Retry." },
  },
  adoptIdentity: {
    method: "POST",
    path: "identity",
    role: "administrator",
    body: "AdoptedIdentity",
    response: "AdoptedIdentity",
    summary: "Assign an empty node the ID of a member whose volume was lost",
    description: "The node restarts as that member, and the other replicas refill it.",
    errors: { 409: "`identity_rejected`: the node is not empty, or the ID may be in use." },
  },
  dialPeers: {
    method: "POST",
    path: "peers/dial",
    role: "administrator",
    body: "PeerAddresses",
    response: "PeerAddresses",
    summary: "Connect to other nodes at the given addresses",
    description:
      "For nodes whose advertised names still resolve to old addresses. The node dials each address once, " +
      "and responds without waiting. `GET /admin/v1/members` shows the result.",
  },
  reportQuorum: {
    method: "POST",
    path: "peers/quorum",
    role: "administrator",
    body: "QuorumReport",
    response: "QuorumReport",
    summary: "Tell the node that other nodes have a quorum",
    description:
      "While the report is valid, the node is not ready unless it is connected to enough members for its own R and " +
      "W. The operator uses this to take an isolated node out of the Service.",
  },
  bootstrapRing: {
    method: "POST",
    path: "ring/bootstrap",
    role: "administrator",
    body: "BootstrapRingRequest",
    response: "BootstrapRingResult",
    summary: "Bootstrap the ring",
    description:
      "Send this to one of the members. There must be at least as many members as replicas, and each must " +
      "be reachable and have no ring. The request is idempotent, and succeeds once all members have " +
      "persisted the ring.",
    errors: {
      409: "`ring_exists`: a member has another ring.",
      503: "`members_unreachable`: no node is serving yet. Retry.",
    },
  },
  planRingChange: {
    method: "POST",
    path: "ring/plan",
    // It changes nothing, but can occupy the node for a second.
    role: "editor",
    body: "PlanRingChangeRequest",
    response: "RingPlan",
    summary: "Preview the data movement of a membership change without applying it",
    description: "A change that is not allowed gets the same error as from `POST /admin/v1/ring/changes`.",
    errors: { 503: "`members_unreachable`: too many members are down to decide on a change." },
  },
  beginRingChange: {
    method: "POST",
    path: "ring/changes",
    role: "editor",
    body: "RingChangeRequest",
    response: "RingChangeResult",
    summary: "Start a membership change: join, leave or replace",
    description:
      "Send this to any member. It succeeds once a majority has decided to start the change, which then " +
      "completes on its own.",
    errors: {
      400:
        "`nothing_to_change`, `invalid_change_type`, `replacement_count_mismatch`, `duplicate_node` or " +
        "`invalid_document`: the listed nodes do not form a valid change of this type.",
      409:
        "`stale_epoch` or `concurrent_change`: retry with the epoch of the `ring` in the response. " +
        "`change_in_progress`: only one change can run at a time. `unknown_node`, `already_member`, " +
        "`too_few_members` or `too_many_members`: the change does not fit the ring. `not_joinable`: a " +
        "joining node is unreachable, still starting, too old a version, or has data from an earlier " +
        "membership. `forgotten_members`: the change would move replicas to a forgotten member.",
      503: `\`consensus_timeout\`: no majority decided in time; retry with the same \`changeId\`. ${NO_RING}`,
    },
  },
  cancelRingChange: {
    method: "POST",
    path: "ring/changes/cancel",
    role: "editor",
    body: "CancelRingChangeRequest",
    response: "RingChangeResult",
    summary: "Cancel the current membership change before its cutover",
    description: "It succeeds once a majority has decided to restore the previous owners.",
    errors: {
      409:
        "`no_change`: no change is in progress. `change_id_mismatch`: another change is. " +
        "`invalid_phase`: the change is past its cutover and must finish. `concurrent_change`: retry.",
      503: "`consensus_timeout` or `no_ring`: retry, on another member if necessary.",
    },
  },
  ringChangeProgress: {
    method: "GET",
    path: "ring/changes/current",
    role: "public",
    response: "CurrentRingChange",
    summary: "Get the progress of the current membership change",
  },
  forgetNodes: {
    method: "POST",
    path: "ring/forget",
    role: "administrator",
    body: "ForgetNodesRequest",
    response: "ForgetNodesResult",
    summary: "Give up nodes that are permanently lost",
    description:
      "Nothing waits for these nodes afterward. Members keep their partitions until a leave or a replace moves " +
      "them. If no majority of the members survives, all survivors must respond, and they start a new generation. " +
      "The request is idempotent, and cannot be undone.",
    errors: {
      409:
        "`node_running`: a member can reach one of the nodes. `unknown_node`, `stale_epoch` or " +
        "`concurrent_change`: the request does not match the ring.",
      503:
        "`members_unreachable`: there is no majority, and other members are down too. `consensus_timeout` or " +
        "`no_ring`: retry, on another member if necessary.",
    },
  },
  acknowledgeLoss: {
    method: "POST",
    path: "ring/loss/acknowledge",
    role: "administrator",
    body: "AcknowledgeLossRequest",
    response: "DecidedRing",
    summary: "Remove the report of lost data from the ring",
    errors: {
      409:
        "`stale_epoch` or `concurrent_change`: read the ring again. `forgotten_members`: replace or remove " +
        "them first.",
      503: "`consensus_timeout` or `no_ring`: retry, on another member if necessary.",
    },
  },
  buckets: {
    method: "GET",
    path: "buckets",
    role: "public",
    response: "BucketList",
    summary: "Get the bucket settings",
  },
  setBuckets: {
    method: "PUT",
    path: "buckets",
    role: "administrator",
    body: "BucketList",
    response: "BucketListResult",
    summary: "Replace all bucket settings",
    description:
      "Buckets that are not listed lose their settings. The request succeeds once a majority of the members " +
      "has the list, or if the ring already has it.",
    errors: {
      409:
        "`stale_epoch` or `concurrent_change`: read the list again. `change_in_progress`: wait for the " +
        "membership change to finish.",
      503: "`consensus_timeout` or `no_ring`: retry, on another member if necessary.",
    },
  },
  quotas: {
    method: "GET",
    path: "quotas",
    role: "public",
    response: "AdminQuotas",
    summary: "Get the usage of the buckets that have a quota",
  },
  sizes: {
    method: "GET",
    path: "sizes",
    role: "reader",
    response: "AdminSizes",
    summary: "Estimate the size of each bucket",
    description:
      "Each member reads up to about a thousand rows of each bucket. One that needs more than two seconds reports its " +
      "previous estimate. Unless anonymous clients may read, this requires the token or a user who may read all buckets.",
    errors: { 503: "`members_unreachable`: no node has an estimate yet. Retry." },
  },
  access: {
    method: "GET",
    path: "access",
    role: "administrator",
    response: "AccessRules",
    summary: "Get the users and their permissions, with an ETag",
  },
  setAccess: {
    method: "PUT",
    path: "access",
    role: "administrator",
    body: "AccessRules",
    hasSecrets: true,
    isConditional: true,
    response: "AccessVersion",
    summary: "Replace all users and their permissions",
    description:
      "Send this to any one node; the others follow within seconds. The document is limited to 1 MiB. A " +
      "request that changes nothing succeeds with any ETag, so it is safe to retry.",
    errors: {
      409: "`busy`: nothing was changed. Retry.",
      412: "`version_conflict`: the ACL has changed. Read it again.",
      428: "`precondition_required`: `If-Match` is missing.",
    },
  },
} as const satisfies Readonly<Record<string, Route>>;

type Routes = typeof ROUTES;
export type RouteName = keyof Routes;
export const ROUTE_NAMES = Object.keys(ROUTES) as readonly RouteName[];

export type ForwardableRoute = {
  [Name in RouteName]: Routes[Name] extends { query: { node: object } } ? Name : never;
}[RouteName];

/**
 * The body of a route that has one. Otherwise its query parameters, and `key` if it names one. A caller passes
 * that as `{bucket}/{key}` or `{bucket}/{key}/{sort}`, percent-encoded.
 */
export type RouteParams<Name extends RouteName, Key = string> = Routes[Name] extends {
  body: infer Body extends keyof Schemas;
}
  ? Infer<Schemas[Body]>
  : QueryOf<Routes[Name]> & (Routes[Name] extends { names: string } ? { readonly key: Key } : object);

type QueryOf<Row> = Row extends { query: infer Query extends Record<string, QueryParameter> }
  ? {
      readonly [Name in keyof Query]?: {
        string: string;
        boolean: true;
        integer: number;
      }[Query[Name]["type"]];
    }
  : object;

/** The parameters as an argument list, in which they are optional if all their fields are. */
export type RouteArguments<Name extends RouteName> =
  object extends RouteParams<Name> ? [params?: RouteParams<Name>] : [params: RouteParams<Name>];

export type RouteResponse<Name extends RouteName> = Infer<Schemas[Routes[Name]["response"]]>;

export interface RouteRequest {
  readonly method: Route["method"];
  readonly target: string;
  /** JSON text. */
  readonly body?: string;
}

/** Builds the HTTP request for a route from its `RouteParams`. */
export function buildRequest(name: RouteName, params: object = {}): RouteRequest {
  const { method, path, body }: Route = ROUTES[name];
  if (body !== undefined) return { method, target: ADMIN_PREFIX + path, body: JSON.stringify(params) };
  const { key, ...fields } = params as Readonly<Record<string, string>>;
  const query = new URLSearchParams(fields).toString();
  return {
    method,
    target: `${ADMIN_PREFIX}${path}${key === undefined ? "" : `/${key}`}${query && `?${query}`}`,
  };
}

export interface RouteMatch {
  readonly name: RouteName;
  readonly route: Route;
  /** The rest of the path, if the route names a key. It is still percent-encoded. */
  readonly key: string | undefined;
}

/** The routes that have this path, one for each method. The path is compared exactly, without decoding. */
export function routesAt(path: string): RouteMatch[] {
  return ROUTE_NAMES.flatMap((name): RouteMatch[] => {
    const route: Route = ROUTES[name];
    const start = ADMIN_PREFIX + route.path;
    if (route.names === undefined) return path === start ? [{ name, route, key: undefined }] : [];
    return path.startsWith(`${start}/`) ? [{ name, route, key: path.slice(start.length + 1) }] : [];
  });
}

/** The route that serves a request, if any. `target` may have a query. */
export function findRoute(method: string, target: string): RouteMatch | undefined {
  const wanted = method === "HEAD" ? "GET" : method;
  return routesAt(target.split("?", 1)[0]!).find(({ route }) => route.method === wanted);
}
