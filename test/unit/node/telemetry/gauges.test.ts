import { expect } from "chai";
import { Registry } from "prom-client";
import { type GaugeDeps, registerGauges } from "../../../../node/telemetry/gauges.ts";

const PEER = "11111111-1111-4111-8111-111111111111";

describe("gauges", () => {
  it("read their values at each scrape", async () => {
    const tombstones = 4;
    const bytes = { dataBytes: 3, dataWalBytes: 4, hintBytes: 5, hintWalBytes: 6, freeBytes: 7 };
    const hints = { hintRows: 0, hintMarkers: 1, hintBytesUsed: 4, hintsByOwner: new Map([[PEER, 2]]) };
    const stats = { dataRows: 1, tombstones, ...hints, ...bytes };
    const counters = { id: PEER, connected: true, queuedBytes: 8, messagesSent: 9 };
    const load = { requests: 1, queued: 4, limit: 48, inflightBytes: 2 };
    const deps = {
      version: "1.2.3",
      node: {
        clusterClock: { offsetMs: () => 1_500 },
        ring: { current: () => ({ epoch: 4, members: [{ id: PEER, zone: "a" }, { id: "self" }] }) },
        membership: {
          own: () => ({ id: "self", zone: "b" }),
          roundTripMs: () => 30,
          view: () => ({ status: "up" }),
        },
        recovery: { isRecovering: true, partitionsRemaining: () => 5 },
        transfers: { blockerCount: 4, misplaced: () => ({ keys: 3 }) },
        tombstoneGc: { blockedMs: () => 0 },
        antiEntropy: { lastExchanges: () => [{ peer: PEER, lastSyncAgeMs: 2_500 }] },
        cache: { counts: () => ({ hits: 3, misses: 2, bytes: 1 }) },
        watches: { counts: () => ({ waiting: 0, reads: 0 }) },
        changes: { member: { sizes: () => [{ bucket: "carts", bytes: 9, ageMs: 500 }] } },
        quotas: { status: () => [], rejectedWrites: () => [] },
      },
      storage: {
        stats: () => ({ ...stats, quarantined: { bytes: 0 } }),
        mode: () => "read_only",
        store: { oldestWriteAgeMs: () => 1_500 },
      },
      transport: {
        peers: () => [{ id: PEER, zone: "a" }],
        counters: () => ({
          peers: [counters],
          unauthenticated: 0,
          handshakesFailed: new Map([["garbage", 17]]),
        }),
      },
      status: { ready: () => ({ ready: true }) },
      redis: { connections: 0 },
      admission: { load: () => load },
      certificate: { expiresAtMs: 7_000 },
      bucketSizes: {
        read: () =>
          Promise.resolve({
            buckets: Array.from({ length: 53 }, (_, i) => ({ bucket: `b${i}`, keys: 1, items: 1, bytes: i })),
          }),
      },
      cluster: {
        localIssues: () => Promise.resolve([{ code: "disk_full", severity: "degraded", nodes: ["a"] }]),
      },
    };
    const registry = new Registry();
    // The stub has only the members that a scrape reads.
    registerGauges(registry, deps as unknown as GaugeDeps);
    expect((await registry.metrics()).split("\n")).to.include("dynamokv_handoff_hints_pending 0");
    stats.hintRows = 6;
    expect((await registry.metrics()).split("\n")).to.include.members([
      'dynamokv_bucket_bytes{bucket="b3"} 3',
      'dynamokv_bucket_keys{bucket=""} 6',
      "dynamokv_handoff_hints_pending 6",
      'dynamokv_node_info{version="1.2.3"} 1',
      "dynamokv_node_ready 1",
      "dynamokv_certificate_expiry_timestamp_seconds 7",
      'dynamokv_health_issue{code="disk_full",severity="degraded",node="a"} 1',
      'dynamokv_changes_log_age_seconds{bucket="carts"} 0.5',
      "dynamokv_ring_epoch 4",
      "dynamokv_clock_offset_seconds 1.5",
      "dynamokv_ring_members 2",
      "dynamokv_handoff_hints_orphaned 0",
      "dynamokv_storage_read_only 1",
      "dynamokv_storage_tombstones 4",
      "dynamokv_storage_oldest_write_age_seconds 1.5",
      "dynamokv_http_requests_queued 4",
      `dynamokv_peer_messages_sent_total{peer="${PEER}"} 9`,
      `dynamokv_peer_round_trip_seconds{peer="${PEER}"} 0.03`,
      `dynamokv_anti_entropy_last_sync_age_seconds{peer="${PEER}"} 2.5`,
      'dynamokv_peer_handshakes_failed_total{code="garbage"} 17',
      `dynamokv_peer_info{peer="${PEER}",id="${PEER}",zone="a"} 1`,
      `dynamokv_peer_state{peer="${PEER}",state="up"} 1`,
      `dynamokv_peer_state{peer="${PEER}",state="down"} 0`,
    ]);
  });
});
