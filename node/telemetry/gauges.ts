import { Counter, Gauge, type Registry } from "prom-client";
import { memoryLimitBytes } from "../../common/heap.ts";
import { ScrapeTimeMetrics } from "../../common/metrics.ts";
import type { TransportCounters } from "../adapters/peers/connection.ts";
import type { PeerTransport } from "../adapters/peers/transport.ts";
import type { Storage } from "../adapters/sqlite/threads.ts";
import type { QuotaStatus } from "../core/coordinator/quotas.ts";
import type { DynamoNode } from "../core/node.ts";
import { countOrphanedHints } from "../core/repair/hinted-handoff.ts";
import type { Admission } from "../core/requests/admission.ts";
import type { ClusterView } from "../http/admin/cluster.ts";
import type { NodeStatus } from "../http/admin/status.ts";
import type { RedisServer } from "../redis/server.ts";
import { type BucketSize, type BucketSizes, largest } from "../server/bucket-sizes.ts";

/** Metrics that are read from the node's current state at scrape time. */

/** The components that provide the values. They are read only during a scrape, and none of them blocks. */
export interface GaugeDeps {
  readonly version: string;
  readonly node: DynamoNode;
  readonly storage: Storage;
  readonly transport: PeerTransport;
  readonly status: Pick<NodeStatus, "ready">;
  readonly admission: Admission;
  readonly redis: Pick<RedisServer, "connections">;
  /** Undefined if the client port does not use TLS. */
  readonly certificate: { readonly expiresAtMs: number } | undefined;
  readonly cluster: Pick<ClusterView, "localIssues">;
  readonly bucketSizes: Pick<BucketSizes, "read">;
}

/** Keyed by metric name. */
type MetricTable<Source> = Readonly<
  Record<string, readonly [help: string, read: (source: Source) => number]>
>;

const GAUGES: MetricTable<GaugeDeps> = {
  dynamokv_node_ready: ["1 if /readyz reports ready", ({ status }) => Number(status.ready().ready)],
  dynamokv_node_memory_limit_bytes: [
    "memory limit of the container, or else the machine's memory",
    memoryLimitBytes,
  ],
  dynamokv_certificate_expiry_timestamp_seconds: [
    "expiry of the certificate on the client port, in Unix seconds; 0 if there is none",
    ({ certificate }) => (certificate?.expiresAtMs ?? 0) / 1_000,
  ],
  dynamokv_redis_connections: ["open Redis client connections", ({ redis }) => redis.connections],
  dynamokv_watch_waiting: [
    "watch requests that are waiting for a change",
    ({ node }) => node.watches.counts().waiting,
  ],
  dynamokv_clock_offset_seconds: [
    "how far this node's clock is ahead of the median of the members' clocks",
    ({ node }) => node.clusterClock.offsetMs() / 1_000,
  ],
  dynamokv_ring_epoch: [
    "epoch of the active ring; 0 if there is none",
    ({ node }) => node.ring.current()?.epoch ?? 0,
  ],
  dynamokv_ring_members: [
    "members of the active ring",
    ({ node }) => node.ring.current()?.members.length ?? 0,
  ],
  dynamokv_ring_change_blockers: [
    "replicas or partitions that block the next step of a ring change",
    ({ node }) => node.transfers.blockerCount,
  ],
  dynamokv_misplaced_keys: [
    "keys in partitions that this node does not own",
    ({ node }) => node.transfers.misplaced().keys ?? 0,
  ],
  dynamokv_tombstone_gc_blocked_seconds: [
    "for how long this node's tombstone GC rounds have failed to complete",
    ({ node }) => node.tombstoneGc.blockedMs() / 1_000,
  ],
  dynamokv_quarantined_bytes: [
    "bytes in the quarantine-… directories",
    ({ storage }) => storage.stats().quarantined.bytes,
  ],
  dynamokv_recovering: [
    "1 while this node is recovering lost data",
    ({ node }) => Number(node.recovery.isRecovering),
  ],
  dynamokv_recovery_partitions_remaining: [
    "partitions that a recovering node has not yet synchronized with every peer replica",
    ({ node }) => node.recovery.partitionsRemaining() ?? 0,
  ],
  dynamokv_handoff_hints_orphaned: [
    "hints for nodes that are not in the ring",
    ({ node, storage }) => countOrphanedHints(storage.stats().hintsByOwner, node.ring.current()),
  ],
  dynamokv_storage_read_only: [
    "1 while the node is read-only because its disk is full",
    ({ storage }) => Number(storage.mode() === "read_only"),
  ],
  dynamokv_storage_oldest_write_age_seconds: [
    "age of the oldest write that is not yet durable",
    ({ storage }) => storage.store.oldestWriteAgeMs() / 1_000,
  ],
  dynamokv_storage_read_cache_bytes: [
    "memory used by the read cache",
    ({ node }) => node.cache.counts().bytes,
  ],
  dynamokv_peer_connected: [
    "connected peers; one less than the number of members in a healthy cluster",
    ({ transport }) => transport.counters().peers.filter(({ connected }) => connected).length,
  ],
  dynamokv_peer_queued_bytes: [
    "bytes queued for sending to peers",
    ({ transport }) => transport.counters().peers.reduce((sum, { queuedBytes }) => sum + queuedBytes, 0),
  ],
  dynamokv_peer_unauthenticated_connections: [
    "connections to the peer port that have not authenticated yet",
    ({ transport }) => transport.counters().unauthenticated,
  ],
};

const STORAGE_GAUGES: MetricTable<ReturnType<Storage["stats"]>> = {
  dynamokv_handoff_hints_pending: [
    "hints stored for other owners; see /admin/v1/status for counts by owner",
    ({ hintRows }) => hintRows,
  ],
  dynamokv_handoff_markers_pending: [
    "pending hint markers, which record a missed write without its payload",
    ({ hintMarkers }) => hintMarkers,
  ],
  dynamokv_handoff_hints_bytes: [
    "bytes in use in hints.db; new hints are rejected at max-hint-bytes",
    ({ hintBytesUsed }) => hintBytesUsed,
  ],
  dynamokv_storage_data_rows: ["keys in data.db, including tombstones", ({ dataRows }) => dataRows],
  dynamokv_storage_tombstones: [
    "deleted or expired keys in data.db whose values are gone",
    ({ tombstones }) => tombstones,
  ],
  dynamokv_storage_data_bytes: ["size of data.db", ({ dataBytes }) => dataBytes],
  dynamokv_storage_data_wal_bytes: [
    "size of the write-ahead log of data.db",
    ({ dataWalBytes }) => dataWalBytes,
  ],
  dynamokv_storage_hint_bytes: ["size of hints.db", ({ hintBytes }) => hintBytes],
  dynamokv_storage_hint_wal_bytes: [
    "size of the write-ahead log of hints.db",
    ({ hintWalBytes }) => hintWalBytes,
  ],
  dynamokv_storage_free_bytes: ["free space on the data volume", ({ freeBytes }) => freeBytes],
};

const CLIENT_GAUGES: MetricTable<ReturnType<Admission["load"]>> = {
  dynamokv_http_requests_active: [
    "HTTP and Redis requests that are running or queued",
    ({ requests }) => requests,
  ],
  dynamokv_http_requests_queued: [
    "requests queued because the concurrency limit is reached",
    ({ queued }) => queued,
  ],
  dynamokv_http_concurrency_limit: [
    "requests that may run at once, for reads and writes separately; it falls while the node is short of CPU",
    ({ limit }) => limit,
  ],
  dynamokv_http_inflight_bytes: [
    "memory reserved by client requests; more are rejected at DYNAMOKV_MAX_INFLIGHT_BYTES",
    ({ inflightBytes }) => inflightBytes,
  ],
};

/** Counters with one series per peer. */
const PEER_COUNTERS: MetricTable<TransportCounters["peers"][number]> = {
  dynamokv_peer_messages_sent_total: ["messages sent to this peer", (peer) => peer.messagesSent],
  dynamokv_peer_messages_received_total: [
    "messages received from this peer",
    (peer) => peer.messagesReceived,
  ],
  dynamokv_peer_received_bytes_total: ["message bytes received from this peer", (peer) => peer.bytesReceived],
  dynamokv_peer_disconnects_total: ["connections to this peer that were lost", (peer) => peer.disconnects],
  dynamokv_peer_window_full_total: [
    "messages not sent because the send window was full",
    (peer) => peer.rejectedWindowFull,
  ],
};

/** Gauges with one series per bucket that has a quota. */
const QUOTA_GAUGES: MetricTable<QuotaStatus> = {
  dynamokv_quota_used_bytes: ["size of the bucket, counting one replica of each key", ({ bytes }) => bytes],
  dynamokv_quota_used_keys: ["keys and items in the bucket", ({ keys }) => keys],
  dynamokv_quota_used_ratio: [
    "the larger of the used fractions of the two quotas; writes are rejected at 1",
    ({ usedRatio }) => usedRatio,
  ],
};

/** Gauges with one series for each of the largest buckets, and one with an empty label for all others. */
const BUCKET_GAUGES: MetricTable<BucketSize> = {
  dynamokv_bucket_bytes: [
    "estimated size of the bucket's records on this node; an empty label sums all but the 50 largest buckets",
    ({ bytes }) => bytes,
  ],
  dynamokv_bucket_keys: [
    "estimated keys and items of the bucket on this node",
    ({ keys, items }) => keys + items,
  ],
};
const MAX_BUCKET_SERIES = 50;
/** Scrapes come unasked, so they get little of the node's time, and the previous estimate if a new one takes long. */
const SCRAPED_SIZES = { timeShare: 1 / 200, waitMs: 50 };

export function registerGauges(registry: Registry, deps: GaugeDeps): void {
  const { version, node, storage, transport, admission } = deps;
  const metrics = new ScrapeTimeMetrics(registry);
  const gauges = <Source>(table: MetricTable<Source>, source: () => Source): void => {
    for (const [name, [help, read]] of Object.entries(table)) metrics.gauge(name, help, () => read(source()));
  };
  const info = { name: "dynamokv_node_info", help: "always 1; the software version is in the label" };
  new Gauge({ ...info, labelNames: ["version"], registers: [registry] }).set({ version }, 1);
  gauges(GAUGES, () => deps);
  gauges(STORAGE_GAUGES, () => storage.stats());
  gauges(CLIENT_GAUGES, () => admission.load());
  metrics.total(
    "dynamokv_storage_read_cache_hits_total",
    "reads served from the cache or by joining a read in flight",
    () => node.cache.counts().hits,
  );
  metrics.total(
    "dynamokv_storage_read_cache_misses_total",
    "reads sent to a reader thread",
    () => node.cache.counts().misses,
  );
  metrics.total(
    "dynamokv_watch_reads_total",
    "reads on behalf of watch requests; identical requests share a read",
    () => node.watches.counts().reads,
  );
  for (const [name, [help, read]] of Object.entries(PEER_COUNTERS))
    metrics.totals(name, help, {
      label: "peer",
      read: () => transport.counters().peers.map((peer) => [peer.id, read(peer)]),
    });
  metrics.totals(
    "dynamokv_peer_handshakes_failed_total",
    "failed handshakes, for example because of a wrong secret, another cluster or invalid data",
    { label: "code", read: () => transport.counters().handshakesFailed },
  );
  metrics.gauges(
    "dynamokv_anti_entropy_last_sync_age_seconds",
    "time since this node was last in sync with the peer",
    { label: "peer", read: () => lastSyncAges(node) },
  );
  for (const [name, [help, read]] of Object.entries(QUOTA_GAUGES))
    metrics.gauges(name, help, {
      label: "bucket",
      read: () => node.quotas.status().map((bucket) => [bucket.name, read(bucket)]),
    });
  metrics.totals(
    "dynamokv_quota_rejected_writes_total",
    "writes that this node rejected because of the quota",
    {
      label: "bucket",
      read: () => node.quotas.rejectedWrites(),
    },
  );
  metrics.gauges("dynamokv_changes_log_bytes", "size of this node's change log of the bucket", {
    label: "bucket",
    read: () => node.changes.member.sizes().map(({ bucket, bytes }) => [bucket, bytes]),
  });
  metrics.gauges(
    "dynamokv_changes_log_age_seconds",
    "age of the oldest entry in that log; 0 if it is empty",
    {
      label: "bucket",
      read: () => node.changes.member.sizes().map(({ bucket, ageMs }) => [bucket, ageMs / 1_000]),
    },
  );
  metrics.gauges(
    "dynamokv_peer_round_trip_seconds",
    "this peer's fastest response in the last 5 to 10 minutes",
    {
      label: "peer",
      read: () =>
        transport
          .peers()
          .map(({ id }) => [id, node.membership.roundTripMs(id) / 1_000] as const)
          .filter(([, seconds]) => seconds > 0),
    },
  );
  registerSentBytes(registry, deps);
  registerMembers(registry, node);
  registerHealthIssues(registry, deps);
  registerBucketSizes(registry, deps);
}

function registerBucketSizes(registry: Registry, { bucketSizes }: GaugeDeps): void {
  for (const [name, [help, read]] of Object.entries(BUCKET_GAUGES))
    new Gauge({
      name,
      help,
      labelNames: ["bucket"],
      registers: [registry],
      async collect() {
        const { buckets = [] } = (await bucketSizes.read(SCRAPED_SIZES)) ?? {};
        this.reset();
        for (const size of largest(buckets, MAX_BUCKET_SERIES)) this.set({ bucket: size.bucket }, read(size));
      },
    });
}

/**
 * Exposes the health issues of `GET /admin/v1/cluster` that this node can detect locally. The alerts use
 * them.
 */
function registerHealthIssues(registry: Registry, { cluster }: GaugeDeps): void {
  new Gauge({
    name: "dynamokv_health_issue",
    help: "1 for each health issue that this node currently detects, per affected node",
    labelNames: ["code", "severity", "node"],
    registers: [registry],
    async collect() {
      const issues = await cluster.localIssues();
      this.reset();
      for (const { code, severity, nodes } of issues)
        for (const node of nodes.length === 0 ? [""] : nodes) this.set({ code, severity, node }, 1);
    },
  });
}

function lastSyncAges({ antiEntropy }: DynamoNode): (readonly [peer: string, seconds: number])[] {
  return antiEntropy
    .lastExchanges()
    .flatMap(({ peer, lastSyncAgeMs }) =>
      lastSyncAgeMs === undefined ? [] : [[peer, lastSyncAgeMs / 1_000]],
    );
}

function registerSentBytes(registry: Registry, { node, transport }: GaugeDeps): void {
  new Counter({
    name: "dynamokv_peer_sent_bytes_total",
    help: "message bytes sent to this peer",
    labelNames: ["peer", "cross_zone"],
    registers: [registry],
    collect() {
      this.reset();
      const ownZone = node.membership.own().zone;
      const zones = new Map(transport.peers().map(({ id, zone }) => [id, zone]));
      for (const { id, bytesSent } of transport.counters().peers)
        this.inc({ peer: id, cross_zone: String(zones.get(id) !== ownZone) }, bytesSent);
    },
  });
}

const PEER_STATES = ["up", "slow", "down"] as const;

function registerMembers(registry: Registry, node: DynamoNode): void {
  const others = () =>
    (node.ring.current()?.members ?? []).filter(({ id }) => id !== node.membership.own().id);
  new Gauge({
    name: "dynamokv_peer_info",
    help: "1 for each other member",
    labelNames: ["peer", "id", "zone"],
    registers: [registry],
    collect() {
      this.reset();
      for (const { id, zone } of others()) this.set({ peer: id, id, zone }, 1);
    },
  });
  new Gauge({
    name: "dynamokv_peer_state",
    help: "1 for the member's current status (up, slow or down) on this node, otherwise 0",
    labelNames: ["peer", "state"],
    registers: [registry],
    collect() {
      this.reset();
      for (const { id } of others()) {
        const { status } = node.membership.view(id);
        for (const state of PEER_STATES) this.set({ peer: id, state }, Number(state === status));
      }
    },
  });
}
