/**
 * JSON schemas of the admin API. The operator, the CLI, the client and the tests depend on them, so fields
 * may be added but never renamed or removed. Node IDs are UUIDs and addresses are `host:port`.
 *
 * Node names are self-assigned and need not be unique (see common/format.ts), so requests identify nodes by
 * ID.
 */
import { Type } from "typebox";
import { AccessVersion } from "./auth.ts";
import { MAX_TTL_SECONDS } from "./http.ts";
import { closed, described, dictionary, nodeId, nodeIds, type Shape } from "./schema.ts";


/** Per-bucket defaults for subsequent writes that do not specify their own values. */
export const BucketSettings = Type.Object(
  {
    name: Type.String({ description: "1 to 255 bytes as UTF-8." }),
    ttlSeconds: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: MAX_TTL_SECONDS,
        description: "Default `ttl_s`. Without it, values live for ever.",
      }),
    ),
    maxAgeSeconds: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: MAX_TTL_SECONDS,
        description:
          "Default `max_age_s`, from `ttlSeconds` on. Without it, a renewal cannot raise the " +
          "first expiry.",
      }),
    ),
    conflicts: Type.Optional(
      Type.Literal("latest", {
        description:
          '"latest": readers see the latest value alone, and an acknowledged one can vanish. ' +
          "Without it, they see all that were written concurrently.",
      }),
    ),
  },
  { title: "BucketSettings", ...closed },
);
export type BucketSettings = Shape<typeof BucketSettings>;

/**
 * Response of GET /admin/v1/buckets and body of PUT /admin/v1/buckets, which any member accepts. The PUT
 * replaces the entire list and returns 200 once a ring containing it has been decided. It is a no-op if the
 * ring already has the same list.
 *
 * - 400 `invalid_request`: the message names the invalid field.
 * - 409, with the current ring. On `stale_epoch` or `concurrent_change`, read the list again. On
 *   `change_in_progress`, wait for the membership change to finish.
 * - 503 `no_ring`, or `consensus_timeout` with `maybeApplied`: retry the request.
 */
export const BucketList = Type.Object(
  {
    epoch: Type.Integer({ minimum: 1, description: "Epoch of the ring that the caller has seen." }),
    buckets: Type.Array(BucketSettings, { maxItems: 256, description: "At most 256, each name once." }),
  },
  { title: "BucketList", ...closed },
);
export type BucketList = Shape<typeof BucketList>;

/** Response of the PUT: identifies the ring that contains the list. */
export const BucketListResult = Type.Object(
  { generation: Type.Integer(), epoch: Type.Integer(), hash: Type.String() },
  { title: "BucketListResult" },
);
export type BucketListResult = Shape<typeof BucketListResult>;

/** The last tombstone GC round, as reported by GET /admin/v1/status. */
export const AdminTombstoneGcRound = Type.Object(
  {
    ageMs: Type.Number(),
    outcome: Type.String({
      description:
        '"sealed": the round succeeded, though maybe for no key. Any other outcome says why ' +
        "it did not. `changing`: the ring was changing. The others are about a member, or " +
        "about a node that has left and is still waited for. It was `silent`, `recovering` or " +
        "`unsteady` (blocked or restarted during the round), had `ring_mismatch`, `declined`, or " +
        "gave a `malformed` answer.",
    }),
    node: Type.String({ description: "Id of the node that was the reason. Empty if it was not a node." }),
    asked: Type.Integer({
      description:
        "The number of keys asked about. `sealed` counts those that all members were told to forget.",
    }),
    sealed: Type.Integer(),
  },
  { title: "AdminTombstoneGcRound" },
);
export type AdminTombstoneGcRound = Shape<typeof AdminTombstoneGcRound>;

/** GET /admin/v1/ring. Returns 404 `no_ring` if the node has no ring. */
export const AdminRing = Type.Object(
  {
    format: Type.Integer({ description: "The format of the document: 1." }),
    clusterId: Type.String(),
    generation: Type.Integer(),
    epoch: Type.Integer(),
    hash: Type.String(),
    parameters: Type.Object({
      partitions: Type.Integer(),
      replicas: Type.Integer(),
      hash: Type.String(),
      leafFormat: Type.Integer(),
    }),
    featureLevel: Type.Integer(),
    members: Type.Array(
      Type.Object({
        id: Type.String(),
        name: Type.String({ description: "Empty if this node has not heard of it yet." }),
        zone: Type.String(),
        state: Type.String(),
        ringStore: Type.Optional(
          Type.String({
            description: "Id of the store in which it keeps its promises about rings.",
          }),
        ),
      }),
    ),
    owners: Type.Array(Type.Integer(), {
      description: "For each partition, the index into `members` of the node that owns it.",
    }),
    change: Type.Union([
      Type.Object({
        changeId: Type.String(),
        type: Type.String(),
        phase: Type.String(),
        nextOwners: Type.Optional(
          Type.Array(Type.Integer(), { description: "The `owners` after the change." }),
        ),
      }),
      Type.Null(),
    ]),
    minAcceptedEpoch: Type.Integer({
      description: "The oldest epoch of this generation whose requests replicas serve.",
    }),
    departed: Type.Array(Type.String(), {
      description:
        "Ids of nodes that were members and may still keep copies or hints. Until they say " +
        "that they do not, nothing deleted is forgotten.",
    }),
    buckets: Type.Array(BucketSettings),
  },
  { title: "AdminRing" },
);
export type AdminRing = Shape<typeof AdminRing>;

/** The body of every error response, on both the client and the admin port. */
export const ErrorBody = Type.Object(
  {
    error: Type.Object({
      code: Type.String(),
      message: Type.String(),
      requestId: Type.String(),
      maybeApplied: Type.Optional(
        Type.Boolean({ description: "Only on 503 and 500. False if the write has certainly left no trace." }),
      ),
    }),
    ring: Type.Optional(
      described(AdminRing, {
        description: "On a 409 of a ring change: the ring as it is now. The caller can decide again with it.",
      }),
    ),
  },
  { title: "ErrorBody" },
);
export type ErrorBody = Shape<typeof ErrorBody>;

/** GET /readyz. Returns 200 if the node is ready and 503 otherwise. */
export const Readiness = Type.Object(
  {
    ready: Type.Boolean(),
    reason: Type.String({ description: 'Why it is not ready, for people. "serving" if it is.' }),
  },
  { title: "Readiness" },
);
export type Readiness = Shape<typeof Readiness>;

export const NodeAddress = Type.Object(
  {
    id: Type.String(),
    name: Type.String({ description: "Empty if this node has not heard of it yet." }),
    address: Type.String({
      description: "host:port of its peer listener. Empty if this node has not heard of it yet.",
    }),
    zone: Type.String(),
  },
  { title: "NodeAddress" },
);
export type NodeAddress = Shape<typeof NodeAddress>;

export const NodeState = Type.Enum(
  ["starting", "no_ring", "serving", "recovering", "obsolete", "read_only", "draining", "left"],
  {
    description:
      "`no_ring`: waits until a ring is formed, or until a change makes it a member. " +
      "`left`: was a member. It serves no client, and hands over what it still has. " +
      "`read_only`: gets are served, writes are refused (disk). `obsolete`: its databases " +
      "are older than the last tombstone GC round, or its GC clock is ahead of most members. " +
      "It serves no client until it has been refilled, or an administrator has decided.",
    title: "NodeState",
  },
);
export type NodeState = Shape<typeof NodeState>;

/**
 * The last anti-entropy exchange that this node initiated, or that the peer replica initiated and that found
 * no differences. An exchange that found differences is reported only by its initiator.
 */
export const AdminLastExchange = Type.Object(
  {
    ageMs: Type.Number(),
    outcome: Type.Enum(["equal", "repaired", "failed"], {
      description:
        '"equal": nothing differed. "failed": not all differences could be copied, and ' +
        "`reason` says why.",
    }),
    reason: Type.String(),
    recordsMoved: Type.Integer(),
    lastSyncAgeMs: Type.Union([Type.Number(), Type.Null()], {
      description:
        "Time since all that both own was found equal. Null if it never was since this node started.",
    }),
  },
  { title: "AdminLastExchange" },
);
export type AdminLastExchange = Shape<typeof AdminLastExchange>;

export const PeerStatus = Type.Enum(["up", "slow", "down"], {
  description: "`slow`: it is heard, but is late with reads or writes. It is asked after the others.",
  title: "PeerStatus",
});
export type PeerStatus = Shape<typeof PeerStatus>;

/** GET /admin/v1/status */
export const AdminStatus = Type.Object(
  {
    node: Type.Object({
      ...NodeAddress.properties,
      version: Type.String(),
      clientAddress: Type.String({ description: "host:port of its client listener." }),
    }),
    state: NodeState,
    stateReason: Type.String({
      description: "Why it is not simply serving, for people. Empty if it is, or if the state says it all.",
    }),
    clusterId: Type.String(),
    ring: Type.Object(
      { generation: Type.Integer(), epoch: Type.Integer(), hash: Type.String() },
      { description: "Without a ring, the numbers are 0 and the hash is empty." },
    ),
    hints: Type.Object({
      pending: dictionary(Type.Integer(), {
        description: "Hints that this node keeps, by the owner that they wait for.",
      }),
      count: Type.Integer({ description: "The sum of `pending`." }),
      markers: Type.Integer({
        description: "How many of them are markers: not a copy, but a note that an owner missed one.",
      }),
      bytes: Type.Number({ description: "Bytes in use in hints.db. At `maxBytes`, new hints are refused." }),
      maxBytes: Type.Integer(),
      lost: Type.Union([Type.Enum(["missing", "replaced", "rolled_back"]), Type.Null()], {
        description:
          "Why the previous hints.db is gone. Null if it is not, and again when all members compare.",
      }),
    }),
    tombstones: Type.Integer({
      description: "Keys of data.db whose siblings are all tombstones, as counted in the last few seconds.",
    }),
    access: Type.Object(
      {
        ...AccessVersion.properties,
        problem: Type.String({
          description: "Why this node lets no client in. Empty unless the document is broken or late.",
        }),
      },
      { description: "The access document that counts here. Version 0 and no hash: there is none." },
    ),
    seals: Type.Object(
      {
        lastRound: Type.Union([AdminTombstoneGcRound, Type.Null()], {
          description: "How the last one ended. Null before the first.",
        }),
      },
      {
        description:
          "The seal rounds that this node begins. In them, all members agree on what to forget " +
          "of deleted keys.",
      },
    ),
    peers: Type.Object(
      { up: Type.Integer(), slow: Type.Integer(), down: Type.Integer() },
      {
        description: "The number of other members, by what this node believes of them.",
      },
    ),
    antiEntropy: Type.Object({
      lastExchange: dictionary(AdminLastExchange, {
        description:
          "How the last exchange with each co-owner ended, by its id. Missing if there was no exchange.",
      }),
    }),
    secret: Type.Object(
      {
        signs: Type.Integer({ description: "The key of new proofs, tokens and contexts." }),
        accepts: Type.Array(Type.Integer(), { description: "All keys that still verify." }),
      },
      { description: "The cluster secret that this node has, by the ids of its keys." },
    ),
    storage: Type.Object(
      {
        keys: Type.Integer({
          description: "Keys in data.db, with tombstones and misplaced copies, without hints.",
        }),
        bytes: Type.Number({ description: "Size of data.db and its log." }),
        volumeFreeBytes: Type.Number({ description: "Free bytes for unprivileged users." }),
      },
      { description: "Its own copies, and the volume that they are on." },
    ),
    misplaced: Type.Object(
      {
        keys: Type.Union([Type.Integer(), Type.Null()], {
          description: "Null until it has looked since the last ring.",
        }),
        waitingFor: Type.Array(Type.String(), {
          description: "Owners that are away. Some of the copies stay until they are back.",
        }),
      },
      { description: "Copies in partitions that it does not own." },
    ),
    recovery: Type.Object({
      recovering: Type.Boolean({
        description:
          "True until this node has back what its disk lost. Its writes count, its answers to " +
          "reads do not.",
      }),
      partitionsRemaining: Type.Integer({
        description: "Partitions that were not yet compared with every co-owner. 0 if it is not recovering.",
      }),
      waitingFor: Type.Array(Type.String(), {
        description:
          "Ids of members that must serve before obsolete databases are set aside. Otherwise empty.",
      }),
      peersAhead: Type.Array(Type.String(), {
        description:
          "Ids of members that have passed a tombstone GC round which this node has not reached. It " +
          "exchanges no data with them. Normally empty.",
      }),
    }),
    redisUnsupported: Type.Optional(
      Type.Array(Type.String(), { description: "What Redis clients asked for in vain in the last hour." }),
    ),
    uptimeSeconds: Type.Number(),
  },
  { title: "AdminStatus" },
);
export type AdminStatus = Shape<typeof AdminStatus>;

export const AdminMember = Type.Object(
  {
    ...NodeAddress.properties,
    version: Type.String(),
    clientAddress: Type.String({ description: "host:port of its client listener. Empty if unknown." }),
    state: Type.Enum(["active", "joining", "leaving", "none"], {
      description: 'Its state in the ring. "none" if it is not a member.',
    }),
    reachable: Type.Boolean({ description: "Whether this node can reach it now. True for itself." }),
    self: Type.Boolean(),
    believed: described(PeerStatus, {
      description: 'What this node believes of it. "up" for itself. Other nodes may believe something else.',
    }),
    reason: Type.String({
      description:
        "Why: heard, late, never_connected, disconnected, silent (sends nothing) or deaf " +
        "(never answers).",
    }),
    downSince: Type.Union([Type.String(), Type.Null()], {
      description: "ISO 8601. Null if it is not believed down, or if it was never met.",
    }),
    incarnation: Type.Integer({
      description:
        "The incarnation that it says of itself. It grows with each start. 0 if nothing was " +
        "heard of the node.",
    }),
    condition: Type.String({
      description:
        "What it says of its own state (serving, recovering, draining, read_only, no_ring). " +
        "Empty if unknown.",
    }),
    suspectedBy: Type.Array(Type.String(), {
      description:
        "Ids of nodes that say that they believe it down. Only nodes that are believed up " +
        "here are listed.",
    }),
  },
  { title: "AdminMember" },
);
export type AdminMember = Shape<typeof AdminMember>;

/** GET /admin/v1/members: ring members and other known nodes, including this one, sorted by ID. */
export const AdminMembers = Type.Object({ members: Type.Array(AdminMember) }, { title: "AdminMembers" });
export type AdminMembers = Shape<typeof AdminMembers>;

/** GET /admin/v1/preference-list/{bucket}/{key} */
export const AdminPreferenceList = Type.Object(
  {
    position: Type.String({ description: "32 hex digits." }),
    partition: Type.Integer(),
    owners: Type.Array(NodeAddress),
    fallbacks: Type.Array(NodeAddress),
  },
  { title: "AdminPreferenceList" },
);
export type AdminPreferenceList = Shape<typeof AdminPreferenceList>;

const PARTITION_COUNTS = Array.from({ length: 14 }, (_, i) => 8 * 2 ** i);

/** POST /admin/v1/ring/bootstrap */
export const BootstrapRingRequest = Type.Object(
  {
    clusterId: Type.String({
      pattern: "^[a-z0-9-]{1,63}$",
      description: "1 to 63 lower-case letters, digits and `-`.",
    }),
    members: nodeIds({
      minItems: 1,
      maxItems: 1_000,
      description: "Ids of 1 to 1,000 different nodes, with this one.",
    }),
    partitions: Type.Optional(
      Type.Unsafe<number>({
        enum: PARTITION_COUNTS,
        description: "Q: a power of two from 8 to 65,536. The default is 256. Fixed for the cluster's life.",
      }),
    ),
    replicas: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: 7,
        description: "N: 1 to 7. The default is 3. Fixed for the cluster's life.",
      }),
    ),
  },
  { title: "BootstrapRingRequest", ...closed },
);
export type BootstrapRingRequest = Shape<typeof BootstrapRingRequest>;

/** The 200 response. Bootstrapping the same ring again returns the same response. */
export const BootstrapRingResult = Type.Object(
  { clusterId: Type.String(), epoch: Type.Integer(), hash: Type.String() },
  { title: "BootstrapRingResult" },
);
export type BootstrapRingResult = Shape<typeof BootstrapRingResult>;

/**
 * POST /admin/v1/stale-data/accept: accepts the node's data even though its GC epoch is behind. Idempotent.
 */
export const AcceptStaleDataResult = Type.Object({ kept: Type.Literal(true) }, { title: "AcceptStaleDataResult" });
export type AcceptStaleDataResult = Shape<typeof AcceptStaleDataResult>;

/** Request and 200 response of POST /admin/v1/identity, by which an empty node adopts a lost node's ID. */
export const AdoptedIdentity = Type.Object(
  { id: Type.With(nodeId, { description: "UUID of the member whose volume was lost." }) },
  { title: "AdoptedIdentity", ...closed },
);
export type AdoptedIdentity = Shape<typeof AdoptedIdentity>;
