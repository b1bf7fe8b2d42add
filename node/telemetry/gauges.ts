import { Gauge, type Registry } from "prom-client";
import { MetricReadings } from "../../common/metrics.ts";
import type { TransportCounters } from "../adapters/peers/connection.ts";
import type { PeerTransport } from "../adapters/peers/transport.ts";
import type { SetAside } from "../adapters/sqlite/data-dir.ts";
import type { Storage } from "../adapters/sqlite/threads.ts";
import type { DynamoNode } from "../core/node.ts";
import { orphanedHints } from "../core/repair/hinted-handoff.ts";
import type { ClusterView } from "../http/admin/cluster.ts";
import type { NodeStatus } from "../http/admin/status.ts";
import type { RedisServer } from "../redis/server.ts";
import type { Admission } from "../server/admission.ts";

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
  readonly certificate: { readonly endsMs: number } | undefined;
  readonly cluster: Pick<ClusterView, "ownFindings">;
  /** Measured when the node started. */
  readonly setAside: SetAside;
}

/** Keyed by metric name. */
type Readings<From> = Readonly<Record<string, readonly [help: string, read: (from: From) => number]>>;

const GAUGES: Readings<GaugeDeps> = {
  dynamokv_node_ready: ["1 while /readyz says ready", ({ status }) => Number(status.ready().ready)],
  dynamokv_certificate_expiry_timestamp_seconds: [
    "when the certificate for clients ends, in seconds since 1970; 0 without one",
    ({ certificate }) => (certificate?.endsMs ?? 0) / 1_000,
  ],
  dynamokv_redis_connections: ["open connections of Redis clients", ({ redis }) => redis.connections],
  dynamokv_clock_offset_seconds: [
    "how far this node's clock is ahead of the median of the members' clocks",
    ({ node }) => node.clusterClock.offsetMs() / 1_000,
  ],
  dynamokv_ring_epoch: [
    "epoch of the ring that the node serves; 0 without one",
    ({ node }) => node.ring.current()?.epoch ?? 0,
  ],
  dynamokv_ring_members: [
    "members of the ring that the node serves",
    ({ node }) => node.ring.current()?.members.length ?? 0,
  ],
  dynamokv_ring_change_blockers: [
    "how many copies or partitions the next step of a ring change waits for",
    ({ node }) => node.transfers.blockerCount,
  ],
  dynamokv_misplaced_keys: [
    "keys in partitions that this node does not own",
    ({ node }) => node.transfers.misplaced().keys ?? 0,
  ],
  dynamokv_quarantined_bytes: [
    "bytes in the quarantine-… directories when the process started",
    ({ setAside }) => setAside.bytes,
  ],
  dynamokv_recovering: [
    "1 while this node does not have all data that its disk lost",
    ({ node }) => Number(node.recovery.isRecovering),
  ],
  dynamokv_recovery_partitions_remaining: [
    "partitions that a recovering node has not yet compared with every co-owner",
    ({ node }) => node.recovery.partitionsRemaining() ?? 0,
  ],
  dynamokv_handoff_hints_orphaned: [
    "hints for nodes that are not in the ring",
    ({ node, storage }) => orphanedHints(storage.stats().hintsByOwner, node.ring.current()),
  ],
  dynamokv_storage_read_only: [
    "1 while the disk is too full to write",
    ({ storage }) => Number(storage.mode() === "read_only"),
  ],
  dynamokv_storage_oldest_write_age_seconds: [
    "age of the oldest write not yet on disk",
    ({ storage }) => storage.store.oldestWriteAgeMs() / 1_000,
  ],
  dynamokv_storage_read_cache_bytes: [
    "memory that the cached records use",
    ({ node }) => node.cache.counts().bytes,
  ],
  dynamokv_peer_connected: [
    "peers connected now; in a healthy cluster the members minus one",
    ({ transport }) => transport.counters().peers.filter(({ connected }) => connected).length,
  ],
  dynamokv_peer_queued_bytes: [
    "bytes that wait to be sent to peers",
    ({ transport }) => transport.counters().peers.reduce((sum, { queuedBytes }) => sum + queuedBytes, 0),
  ],
  dynamokv_peer_unauthenticated_connections: [
    "connections to the peer port that are not authenticated yet",
    ({ transport }) => transport.counters().strangers,
  ],
};

const OF_STORAGE: Readings<ReturnType<Storage["stats"]>> = {
  dynamokv_handoff_hints_pending: [
    "keys kept here for other owners; /admin/v1/status has them by owner",
    ({ hintRows }) => hintRows,
  ],
  dynamokv_handoff_markers_pending: [
    "pending hints that are markers: notes that an owner missed a write",
    ({ hintMarkers }) => hintMarkers,
  ],
  dynamokv_handoff_hints_bytes: [
    "bytes in use in hints.db; at max-hint-bytes new hints are refused",
    ({ hintBytesUsed }) => hintBytesUsed,
  ],
  dynamokv_storage_data_rows: ["keys in data.db, tombstones included", ({ dataRows }) => dataRows],
  dynamokv_storage_tombstones: ["deleted keys in data.db", ({ tombstones }) => tombstones],
  dynamokv_storage_hint_rows: ["keys in hints.db", ({ hintRows }) => hintRows],
  dynamokv_storage_data_bytes: ["size of data.db", ({ dataBytes }) => dataBytes],
  dynamokv_storage_data_wal_bytes: [
    "size of the write-ahead log of data.db",
    ({ dataLogBytes }) => dataLogBytes,
  ],
  dynamokv_storage_hint_bytes: ["size of hints.db", ({ hintBytes }) => hintBytes],
  dynamokv_storage_hint_wal_bytes: [
    "size of the write-ahead log of hints.db",
    ({ hintLogBytes }) => hintLogBytes,
  ],
  dynamokv_storage_free_bytes: ["free space of the volume", ({ freeBytes }) => freeBytes],
};

const OF_CLIENTS: Readings<ReturnType<Admission["load"]>> = {
  dynamokv_http_requests_active: [
    "running and queued requests of HTTP and Redis clients",
    ({ requests }) => requests,
  ],
  dynamokv_http_requests_queued: [
    "requests that wait because DYNAMOKV_MAX_REQUESTS are running",
    ({ queued }) => queued,
  ],
  dynamokv_http_inflight_bytes: [
    "bytes held for clients; at DYNAMOKV_MAX_INFLIGHT_BYTES more requests are refused",
    ({ heldBytes }) => heldBytes,
  ],
};

/** Counters with one series per peer. */
const OF_PEERS: Readings<TransportCounters["peers"][number]> = {
  dynamokv_peer_messages_sent_total: ["messages sent to this peer", (peer) => peer.messagesSent],
  dynamokv_peer_messages_received_total: [
    "messages received from this peer",
    (peer) => peer.messagesReceived,
  ],
  dynamokv_peer_sent_bytes_total: ["bytes of messages to this peer", (peer) => peer.bytesSent],
  dynamokv_peer_received_bytes_total: ["bytes of messages from this peer", (peer) => peer.bytesReceived],
  dynamokv_peer_disconnects_total: ["connections lost", (peer) => peer.disconnects],
  dynamokv_peer_window_full_total: [
    "messages not sent, because too many were unanswered",
    (peer) => peer.refusedWindowFull,
  ],
};

export function registerGauges(registry: Registry, parts: GaugeDeps): void {
  const { version, node, storage, transport, admission } = parts;
  const readings = new MetricReadings(registry);
  const gauges = <From>(table: Readings<From>, from: () => From): void => {
    for (const [name, [help, read]] of Object.entries(table)) readings.gauge(name, help, () => read(from()));
  };
  const info = { name: "dynamokv_node_info", help: "1; the label version has the version" };
  new Gauge({ ...info, labelNames: ["version"], registers: [registry] }).set({ version }, 1);
  gauges(GAUGES, () => parts);
  gauges(OF_STORAGE, () => storage.stats());
  gauges(OF_CLIENTS, () => admission.load());
  readings.total(
    "dynamokv_storage_read_cache_hits_total",
    "reads answered from memory, or by a read already under way",
    () => node.cache.counts().hits,
  );
  readings.total(
    "dynamokv_storage_read_cache_misses_total",
    "reads that went to a reader thread",
    () => node.cache.counts().misses,
  );
  for (const [name, [meaning, read]] of Object.entries(OF_PEERS))
    readings.totals(name, meaning, {
      label: "peer",
      read: () => transport.counters().peers.map((peer) => [peer.id, read(peer)]),
    });
  readings.totals(
    "dynamokv_peer_handshakes_failed_total",
    "connections refused during the handshake: wrong secret, other cluster, garbage",
    { label: "code", read: () => transport.counters().handshakesFailed },
  );
  readings.gauges(
    "dynamokv_anti_entropy_last_sync_age_seconds",
    "time since this node and the peer were last found equal",
    { label: "peer", read: () => sinceEqual(node) },
  );
  registerMembers(registry, node);
  registerFindings(registry, parts);
}

/**
 * Exposes the health issues of `GET /admin/v1/cluster` that this node can detect locally. The alerts use
 * them.
 */
function registerFindings(registry: Registry, { cluster }: GaugeDeps): void {
  new Gauge({
    name: "dynamokv_health_issue",
    help: "1 for each trouble that this node finds now, and each node that it is about",
    labelNames: ["code", "level", "node"],
    registers: [registry],
    async collect() {
      const findings = await cluster.ownFindings();
      this.reset();
      for (const { code, level, nodes } of findings)
        for (const node of nodes.length === 0 ? [""] : nodes) this.set({ code, level, node }, 1);
    },
  });
}

function sinceEqual({ antiEntropy }: DynamoNode): (readonly [peer: string, seconds: number])[] {
  return antiEntropy
    .lastExchanges()
    .flatMap(({ peer, lastSyncAgeMs }) => (lastSyncAgeMs === undefined ? [] : [[peer, lastSyncAgeMs / 1_000]]));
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
    help: "1 if this node believes that the member is up, slow or down, else 0",
    labelNames: ["peer", "state"],
    registers: [registry],
    collect() {
      this.reset();
      for (const { id } of others()) {
        const { belief } = node.membership.view(id);
        for (const state of PEER_STATES) this.set({ peer: id, state }, Number(state === belief));
      }
    },
  });
}
