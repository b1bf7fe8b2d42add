/**
 * JSON schemas of the admin API. The operator, the CLI, the client and the tests depend on them, so fields
 * may be added but never renamed or removed. Node IDs are UUIDs and addresses are `host:port`.
 *
 * Node names are self-assigned and need not be unique (see common/format.ts), so requests identify nodes by
 * ID.
 */
import { Type } from "typebox";
import { AccessVersion } from "./auth.ts";
import { MAX_CHANGES_SECONDS, MAX_TTL_SECONDS, MIN_CHANGES_SECONDS } from "./http.ts";
import { closed, withDescription, dictionary, nodeId, nodeIds, openEnum, type Infer } from "./schema.ts";

const quotas = {
  quotaBytes: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: Number.MAX_SAFE_INTEGER,
      description: "Writes that add data are rejected while one replica of the bucket has this many bytes.",
    }),
  ),
  quotaKeys: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: Number.MAX_SAFE_INTEGER,
      description: "Writes that add data are rejected while the bucket has this many keys and items.",
    }),
  ),
};

/** A bucket's quotas, its change feed, and its defaults for subsequent writes that do not specify their own values. */
export const BucketSettings = Type.Object(
  {
    name: Type.String({ description: "1 to 255 bytes of UTF-8." }),
    ttlSeconds: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: MAX_TTL_SECONDS,
        description: "Default `ttl_s`. If omitted, values never expire.",
      }),
    ),
    maxAgeSeconds: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: MAX_TTL_SECONDS,
        description:
          "The default of `max_age_s`, and the longest lifetime that a write may ask for; must be at least " +
          "`ttlSeconds`. If omitted, a renewal cannot extend the original expiry time.",
      }),
    ),
    ...quotas,
    changesSeconds: Type.Optional(
      Type.Integer({
        minimum: MIN_CHANGES_SECONDS,
        maximum: MAX_CHANGES_SECONDS,
        description:
          "Retention of the change feed. If omitted, the bucket has no feed, and all of its cursors expire.",
      }),
    ),
  },
  { title: "BucketSettings", ...closed },
);
export type BucketSettings = Infer<typeof BucketSettings>;

export const BucketList = Type.Object(
  {
    epoch: Type.Integer({ minimum: 1, description: "Ring epoch that the client last read." }),
    buckets: Type.Array(BucketSettings, {
      maxItems: 256,
      description: "At most 256 buckets, with unique names.",
    }),
  },
  { title: "BucketList", ...closed },
);
export type BucketList = Infer<typeof BucketList>;

/** Identifies the ring that contains a BucketList. */
export const BucketListResult = Type.Object(
  { generation: Type.Integer(), epoch: Type.Integer(), hash: Type.String() },
  { title: "BucketListResult" },
);
export type BucketListResult = Infer<typeof BucketListResult>;

/** Present while a node receives partitions, because it is recovering lost data or gains them in a ring change. */
export const TransferProgress = Type.Object(
  {
    keysDone: Type.Integer({ description: "Keys that the node has in the partitions that it is receiving." }),
    keysTotal: Type.Integer({ description: "An estimate of the keys that its sources have in them." }),
    keysPerSecond: Type.Integer({ description: "The average rate so far." }),
    secondsLeft: Type.Union([Type.Integer(), Type.Null()], { description: "Null until a key has arrived." }),
  },
  { title: "TransferProgress" },
);
export type TransferProgress = Infer<typeof TransferProgress>;

/** The usage in the whole cluster, as this node last measured it. */
export const AdminQuotas = Type.Object(
  {
    buckets: Type.Array(
      Type.Object(
        {
          name: Type.String(),
          ...quotas,
          bytes: Type.Integer({ description: "Size of the bucket's records, counting one replica of each." }),
          keys: Type.Integer({ description: "Keys and items that have a value." }),
          usedRatio: Type.Number({
            description: "The larger of the used fractions of the two quotas. Writes are rejected at 1.",
          }),
          complete: Type.Boolean({
            description: "False if some partitions have not been measured. The usage is then a lower bound.",
          }),
        },
        { title: "QuotaUsage" },
      ),
      { description: "The buckets that have a quota." },
    ),
  },
  { title: "AdminQuotas" },
);
export type AdminQuotas = Infer<typeof AdminQuotas>;

export const AdminTombstoneGcRound = Type.Object(
  {
    ageMs: Type.Number(),
    status: Type.String({
      description:
        "`completed`: the round succeeded, possibly without collecting any key. `ring_changing`: a " +
        "ring change was in progress. The other values blame a member, or a departed node that the " +
        "cluster still waits for: `timeout`, `recovering`, `interrupted` (it restarted during " +
        "the round, or stalled for too long), `too_many_hints` (some partitions were skipped), " +
        "`ring_mismatch`, `rejected` or `invalid_response`.",
    }),
    node: Type.String({ description: "ID of the node that caused the round to fail. Empty if no node did." }),
    candidates: Type.Integer({
      description:
        "Number of keys proposed for collection. `collected` counts those that their owners were " +
        "instructed to purge.",
    }),
    collected: Type.Integer(),
  },
  { title: "AdminTombstoneGcRound" },
);
export type AdminTombstoneGcRound = Infer<typeof AdminTombstoneGcRound>;

export const DataLoss = Type.Object(
  {
    lostPartitions: Type.Array(Type.Integer(), {
      description: "The partitions of which no owner has kept its data.",
    }),
    incompletePartitions: Type.Array(Type.Integer(), {
      description:
        "The other partitions in which at least W owners have lost data, and which may therefore lack writes.",
    }),
    damagedPartitions: Type.Array(Type.Integer(), {
      description:
        "The partitions in which single keys have no intact copy. Reading such a key fails with `key_lost`.",
    }),
    declaredMs: Type.Integer({
      description:
        "When the first lost or incomplete partition was recorded, or else the first damaged one, in Unix milliseconds.",
    }),
  },
  {
    title: "DataLoss",
    description: "What was lost with nodes or files. Absent once it has been acknowledged.",
  },
);
export type DataLoss = Infer<typeof DataLoss>;

/** The ways in which the ring can list a node besides its membership state. */
export const listingFields = {
  forgotten: Type.Optional(
    Type.Literal(true, {
      description: "Present for a member that an administrator has declared permanently lost.",
    }),
  ),
  departed: Type.Optional(
    Type.Literal(true, { description: "Present for a former member that may still hold data or hints." }),
  ),
};

export const AdminRing = Type.Object(
  {
    format: Type.Integer({ description: "Format version of the document, currently 1." }),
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
        name: Type.String({ description: "Empty if this node has not learned the name yet." }),
        zone: Type.String(),
        state: Type.String(),
        ringStore: Type.Optional(
          Type.String({
            description: "ID of the store in which the member persists its Paxos promises for ring changes.",
          }),
        ),
        forgotten: listingFields.forgotten,
      }),
    ),
    owners: Type.Array(Type.Integer(), {
      description: "For each partition, the index into `members` of its owner.",
    }),
    change: Type.Union([
      Type.Object({
        changeId: Type.String(),
        type: Type.String(),
        phase: Type.String(),
        nextOwners: Type.Optional(
          Type.Array(Type.Integer(), { description: "The value of `owners` after the change." }),
        ),
      }),
      Type.Null(),
    ]),
    minAcceptedEpoch: Type.Integer({
      description: "The oldest epoch of this generation for which replicas accept requests.",
    }),
    departed: Type.Array(Type.String(), {
      description:
        "IDs of former members that may still hold data or hints. Tombstone GC is suspended until they " +
        "confirm that they hold none, or are forgotten.",
    }),
    buckets: Type.Array(BucketSettings),
    loss: Type.Optional(DataLoss),
  },
  { title: "AdminRing" },
);
export type AdminRing = Infer<typeof AdminRing>;

/** The body of every error response, on both the client and the admin port. */
export const ErrorBody = Type.Object(
  {
    error: Type.Object({
      code: Type.String(),
      message: Type.String(),
      requestId: Type.String(),
      maybeApplied: Type.Optional(
        Type.Boolean({
          description:
            "True if the write may have been applied. Always present on 500, 503, `outcome_unknown` and `stamp_refused`.",
        }),
      ),
    }),
    ring: Type.Optional(
      withDescription(AdminRing, {
        description:
          "On a 409 of the admin API: the current ring, on which the client can base a new request.",
      }),
    ),
  },
  { title: "ErrorBody" },
);
export type ErrorBody = Infer<typeof ErrorBody>;

/** GET /readyz. Returns 200 if the node is ready and 503 otherwise. */
export const Readiness = Type.Object(
  {
    ready: Type.Boolean(),
    reason: Type.String({
      description: "Human-readable reason why the node is not ready, or `serving` if it is.",
    }),
  },
  { title: "Readiness" },
);
export type Readiness = Infer<typeof Readiness>;

export const NodeAddress = Type.Object(
  {
    id: Type.String(),
    name: Type.String({ description: "Empty if this node has not learned the name yet." }),
    address: Type.String({
      description: "host:port of the peer listener. Empty if this node has not learned it yet.",
    }),
    zone: Type.String(),
  },
  { title: "NodeAddress" },
);
export type NodeAddress = Infer<typeof NodeAddress>;

export const NodeState = openEnum(
  ["starting", "no_ring", "serving", "recovering", "stale", "read_only", "draining", "left"],
  {
    description:
      "`no_ring`: waiting for the ring to be bootstrapped, or for a ring change to add this node. " +
      "`left`: a former member that serves no clients and hands off its remaining data. " +
      "`read_only`: serves reads and deletes, but rejects other writes because of its disk. `stale`: its databases " +
      "predate the last tombstone GC round, or its GC epoch is ahead of most members. It serves no " +
      "clients until its data has been rebuilt or an administrator intervenes.",
    title: "NodeState",
  },
);
export type NodeState = Infer<typeof NodeState>;

/**
 * The last anti-entropy exchange that this node initiated, or that the peer replica initiated and that found
 * no differences. An exchange that found differences is reported only by its initiator.
 */
export const AdminLastExchange = Type.Object(
  {
    ageMs: Type.Number(),
    status: Type.Enum(["in_sync", "repaired", "failed"], {
      description:
        "`in_sync`: no differences were found. `failed`: not all differences could be repaired; " +
        "see `reason`.",
    }),
    reason: Type.String(),
    recordsMoved: Type.Integer(),
    lastSyncAgeMs: Type.Union([Type.Number(), Type.Null()], {
      description:
        "Time since all shared partitions were last found in sync. Null if that has not happened since " +
        "this node started.",
    }),
  },
  { title: "AdminLastExchange" },
);
export type AdminLastExchange = Infer<typeof AdminLastExchange>;

export const PeerStatus = Type.Enum(["up", "slow", "down"], {
  description: "`slow`: the peer is reachable but slow to complete reads or writes, so it is tried last.",
  title: "PeerStatus",
});
export type PeerStatus = Infer<typeof PeerStatus>;

export const AdminStatus = Type.Object(
  {
    node: Type.Object({
      ...NodeAddress.properties,
      version: Type.String(),
      clientAddress: Type.String({ description: "host:port of the client listener." }),
    }),
    state: NodeState,
    stateReason: Type.String({
      description:
        "Human-readable explanation of the state. Empty if the node is serving normally or the state is " +
        "self-explanatory.",
    }),
    clusterId: Type.String(),
    ring: Type.Object(
      { generation: Type.Integer(), epoch: Type.Integer(), hash: Type.String() },
      { description: "If the node has no ring, the numbers are 0 and the hash is empty." },
    ),
    quorums: Type.Object(
      { readQuorum: Type.Integer(), writeQuorum: Type.Integer() },
      { description: "The default R and W with which this node was started." },
    ),
    hints: Type.Object({
      pending: dictionary(Type.Integer(), {
        description: "Number of hints stored on this node, by the ID of the owner they are for.",
      }),
      handoffAgeMs: dictionary(Type.Integer(), {
        description: "By owner ID: time since the start of the last handoff that delivered every hint.",
      }),
      count: Type.Integer({ description: "Sum of `pending`." }),
      markers: Type.Integer({
        description:
          "Number of hints that are hint markers, which record that an owner missed a write but carry no " +
          "payload.",
      }),
      bytes: Type.Number({
        description: "Bytes in use in hints.db. New hints are rejected once this reaches `maxBytes`.",
      }),
      maxBytes: Type.Integer(),
      lost: Type.Union([Type.Enum(["missing", "replaced", "rolled_back"]), Type.Null()], {
        description:
          "Why the previous hints.db was lost. Null if it was not, or once all members have started " +
          "anti-entropy in response.",
      }),
    }),
    tombstones: Type.Integer({
      description:
        "Number of keys in data.db whose siblings are all tombstones, or have expired and been erased. Updated every few seconds.",
    }),
    access: Type.Object(
      {
        ...AccessVersion.properties,
        error: Type.String({
          description:
            "Why this node denies all clients. Empty unless its ACL is invalid or not available yet.",
        }),
      },
      {
        description: "The ACL in effect on this node. Version 0 with an empty hash means that there is none.",
      },
    ),
    tombstoneGc: Type.Object(
      {
        lastRound: Type.Union([AdminTombstoneGcRound, Type.Null()], {
          description: "Result of the most recent round. Null before the first round.",
        }),
      },
      {
        description:
          "Tombstone GC rounds initiated by this node, which purge a tombstone once no member holds " +
          "an older version.",
      },
    ),
    peers: Type.Object(
      { up: Type.Integer(), slow: Type.Integer(), down: Type.Integer() },
      {
        description: "Number of other members in each status, according to this node's failure detector.",
      },
    ),
    antiEntropy: Type.Object({
      lastExchange: dictionary(AdminLastExchange, {
        description:
          "Result of the last exchange with each peer replica, by node ID. Peers with no exchange yet " +
          "are omitted.",
      }),
    }),
    secret: Type.Object(
      {
        signingKeyId: Type.Integer({
          description: "ID of the key that signs new handshake proofs, tokens and contexts.",
        }),
        acceptedKeyIds: Type.Array(Type.Integer(), {
          description: "IDs of all keys that are still accepted for verification.",
        }),
      },
      { description: "The keys of this node's cluster secret." },
    ),
    storage: Type.Object(
      {
        keys: Type.Integer({
          description: "Number of keys in data.db, including tombstones and misplaced keys but not hints.",
        }),
        bytes: Type.Number({ description: "Size of data.db and its write-ahead log." }),
        reusableBytes: Type.Number({
          description: "The part of `bytes` that is free pages, which writes reuse.",
        }),
        volumeFreeBytes: Type.Number({ description: "Bytes available to unprivileged users." }),
        memoryBytes: Type.Number({
          description: "The node's memory limit, or else the machine's memory. It includes the page cache.",
        }),
        error: Type.String({
          description:
            "Describes database files that were deleted while the node ran, a database that is corrupt beyond " +
            "repair, or else a commit that failed in the last minute, unless for lack of space. Normally empty.",
        }),
        quarantined: Type.Array(Type.String(), {
          description: "Subdirectories of the data directory that hold quarantined files, oldest first.",
        }),
        undecodableRecords: Type.Optional(
          Type.Integer({
            description:
              "How many records that match their checksum, but cannot be decoded, the node has found since it " +
              "started, up to 4,096. Absent if none.",
          }),
        ),
      },
      { description: "This node's own data and the volume that stores it." },
    ),
    misplaced: Type.Object(
      {
        keys: Type.Union([Type.Integer(), Type.Null()], {
          description: "Null until the node has counted them for the current ring.",
        }),
        waitingFor: Type.Array(Type.String(), {
          description: "IDs of owners that are down. Some misplaced keys are retained until these return.",
        }),
      },
      { description: "Keys stored in partitions that this node does not own." },
    ),
    recovery: Type.Object({
      recovering: Type.Boolean({
        description:
          "True until this node has recovered the data that its disk lost. Meanwhile it counts toward " +
          "write quorums, but toward read quorums only in the partitions that it has finished.",
      }),
      partitionsRemaining: Type.Integer({
        description:
          "Number of partitions not yet synchronized with every peer replica. 0 if the node is not " +
          "recovering.",
      }),
      waitingFor: Type.Array(Type.String(), {
        description:
          "IDs of members that must be serving before this node quarantines its stale databases. " +
          "Otherwise empty.",
      }),
      peersAhead: Type.Array(Type.String(), {
        description:
          "IDs of members that have passed a tombstone GC round that this node has not reached. This " +
          "node exchanges no data with them. Normally empty.",
      }),
    }),
    transfer: Type.Optional(TransferProgress),
    certificateError: Type.Optional(
      Type.String({
        description:
          "Why the node cannot use its current certificate files and still serves an earlier certificate. " +
          "Absent if it can.",
      }),
    ),
    redisUnsupported: Type.Optional(
      Type.Array(Type.String(), {
        description: "The Redis commands of the last hour that were unknown, unsupported or beyond a limit.",
      }),
    ),
    uptimeSeconds: Type.Number(),
  },
  { title: "AdminStatus" },
);
export type AdminStatus = Infer<typeof AdminStatus>;

/** What the members have told each other about a node's speed. */
export const slownessFields = {
  slowness: Type.Optional(
    Type.Enum(["stuck_disk", "disk", "responses"], {
      description:
        "Present if the members agree that the node is much slower than the others. `stuck_disk`: a write has " +
        "waited for over 5 s. `disk`: its writes are late. `responses`: it is late for another reason, such as a " +
        "lack of CPU or a bad network link.",
    }),
  ),
  seesOverload: Type.Optional(
    Type.Boolean({
      description: "True if the node reports that most of its peers, or its own disk, are very late.",
    }),
  ),
};

export const AdminMember = Type.Object(
  {
    ...NodeAddress.properties,
    version: Type.String(),
    clientAddress: Type.String({ description: "host:port of the client listener. Empty if unknown." }),
    state: Type.Enum(["active", "joining", "leaving", "none"], {
      description: "Membership state in the ring, or `none` for a non-member.",
    }),
    ...listingFields,
    reachable: Type.Boolean({
      description: "Whether this node can currently reach the member. Always true for the node itself.",
    }),
    self: Type.Boolean(),
    status: withDescription(PeerStatus, {
      description:
        "Status according to this node's failure detector; other nodes may disagree. Always `up` for " +
        "the node itself.",
    }),
    reason: Type.String({
      description:
        "Reason for `status`: `responsive`, `high_latency`, `never_connected`, " +
        "`disconnected`, `timeout` (nothing is received from it), `one_way_link` (it sends " +
        "messages but never responds) or `incompatible_protocol` (its version is too old or too new).",
    }),
    downSince: Type.Union([Type.String(), Type.Null()], {
      description: "ISO 8601. Null if the member is not marked down or has never been reached.",
    }),
    incarnation: Type.Integer({
      description:
        "Self-reported incarnation number, which increases with every start. 0 if nothing is known " +
        "about the node.",
    }),
    reportedState: Type.String({
      description:
        "Self-reported state: serving, recovering, draining, read_only or no_ring. Empty if unknown.",
    }),
    suspectedBy: Type.Array(Type.String(), {
      description:
        "IDs of the nodes that report this member as down. Lists only nodes that are up according to " +
        "this node.",
    }),
    ...slownessFields,
  },
  { title: "AdminMember" },
);
export type AdminMember = Infer<typeof AdminMember>;

/** Ring members, departed nodes and other known nodes, including this one, sorted by ID. */
export const AdminMembers = Type.Object({ members: Type.Array(AdminMember) }, { title: "AdminMembers" });
export type AdminMembers = Infer<typeof AdminMembers>;

export const AdminPreferenceList = Type.Object(
  {
    position: Type.String({ description: "32 hex digits." }),
    partition: Type.Integer(),
    owners: Type.Array(NodeAddress),
    fallbacks: Type.Array(NodeAddress),
  },
  { title: "AdminPreferenceList" },
);
export type AdminPreferenceList = Infer<typeof AdminPreferenceList>;

const PARTITION_COUNTS = Array.from({ length: 10 }, (_, i) => 8 * 2 ** i);

export const BootstrapRingRequest = Type.Object(
  {
    clusterId: Type.String({
      pattern: "^[a-z0-9-]{1,63}$",
      description: "1 to 63 lowercase letters, digits or hyphens.",
    }),
    members: nodeIds({
      minItems: 1,
      maxItems: 1_000,
      description: "IDs of 1 to 1,000 distinct nodes, including this one.",
    }),
    partitions: Type.Optional(
      Type.Unsafe<number>({
        enum: PARTITION_COUNTS,
        description: "Q: a power of two from 8 to 4,096. Defaults to 256. Cannot be changed later.",
      }),
    ),
    replicas: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: 7,
        description: "N: 1 to 7. Defaults to 3. Cannot be changed later.",
      }),
    ),
  },
  { title: "BootstrapRingRequest", ...closed },
);
export type BootstrapRingRequest = Infer<typeof BootstrapRingRequest>;

/** The 200 response. Bootstrapping the same ring again returns the same response. */
export const BootstrapRingResult = Type.Object(
  { clusterId: Type.String(), epoch: Type.Integer(), hash: Type.String() },
  { title: "BootstrapRingResult" },
);
export type BootstrapRingResult = Infer<typeof BootstrapRingResult>;

export const AcceptStaleDataResult = Type.Object(
  { accepted: Type.Literal(true) },
  { title: "AcceptStaleDataResult" },
);
export type AcceptStaleDataResult = Infer<typeof AcceptStaleDataResult>;

export const QuarantinedRecords = Type.Object(
  {
    records: Type.Array(
      Type.Object({
        file: Type.String({ description: "The copy of the record, relative to the data directory." }),
        key: Type.Optional(
          Type.String({
            description:
              "`{bucket}/{key}` or `{bucket}/{key}/{sort}`, percent-encoded. Absent if it is unreadable.",
          }),
        ),
      }),
    ),
  },
  { title: "QuarantinedRecords" },
);
export type QuarantinedRecords = Infer<typeof QuarantinedRecords>;

export const AdoptedIdentity = Type.Object(
  { id: Type.With(nodeId, { description: "UUID of the member whose volume was lost." }) },
  { title: "AdoptedIdentity", ...closed },
);
export type AdoptedIdentity = Infer<typeof AdoptedIdentity>;

export const PeerAddresses = Type.Object(
  {
    addresses: Type.Array(Type.String({ maxLength: 261 }), {
      maxItems: 200,
      description: "The host:port of each node's peer listener.",
    }),
  },
  { title: "PeerAddresses", ...closed },
);
export type PeerAddresses = Infer<typeof PeerAddresses>;

export const QuorumReport = Type.Object(
  {
    validMs: Type.Integer({
      minimum: 0,
      maximum: 3_600_000,
      description: "How long the report is valid. It replaces earlier ones.",
    }),
  },
  { title: "QuorumReport", ...closed },
);
export type QuorumReport = Infer<typeof QuorumReport>;
