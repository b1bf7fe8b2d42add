import type { AdminStatus } from "../common/api/admin.ts";
import type { Log } from "../common/log.ts";
import { memoryLimitBytes } from "../common/heap.ts";
import { writeIdentity } from "./adapters/node-identity.ts";
import type { PeerTransport } from "./adapters/peers/transport.ts";
import { type KeyedHash, type ScopedTimers, wallClock } from "./adapters/runtime.ts";
import type { ClusterSecret } from "./adapters/secret.ts";
import { quarantineRecords } from "./adapters/sqlite/record-quarantine.ts";
import type { Storage } from "./adapters/sqlite/threads.ts";
import type { Volume } from "./adapters/volume.ts";
import type { NodeConfig } from "./config/config.ts";
import { type NodeId, nodeName } from "./core/node-id.ts";
import type { DynamoNode } from "./core/node.ts";
import type { AdminQueryHandler, PeerDescription } from "./core/ports/transport.ts";
import type { NodeSettings } from "./core/settings.ts";
import { ClusterView } from "./http/admin/cluster.ts";
import { RingAdmin } from "./http/admin/ring.ts";
import { NodeAdmin } from "./http/admin/node-admin.ts";
import { knownNames, NodeStatus, type StatusDeps } from "./http/admin/status.ts";
import { BucketSizes } from "./server/bucket-sizes.ts";
import { Delays } from "./server/delays.ts";
import { RequestMonitor } from "./server/request-monitor.ts";

/** Wires the components of a running node into the objects behind the admin API. */
export interface NodeComponents {
  readonly self: PeerDescription;
  readonly settings: NodeSettings;
  readonly secret: ClusterSecret;
  readonly hash: KeyedHash;
  readonly volume: Volume;
  readonly storage: Storage;
  readonly timers: ScopedTimers;
  readonly transport: PeerTransport;
  readonly node: DynamoNode;
}

interface AdminHooks {
  readonly log: Log;
  /** Asks the process to shut the node down gracefully and start it again. */
  readonly requestRestart: () => void;
}

export function createRingAdmin({
  self,
  settings,
  node,
  transport,
  volume,
  storage,
  timers,
}: NodeComponents): RingAdmin {
  const { ring, membership, ringChanges, transfers } = node;
  return new RingAdmin({
    self,
    directory: transport,
    membership,
    ring,
    changes: ringChanges,
    blockers: () => transfers.blockers(),
    awaitedOffers: () => transfers.awaitedOffers,
    store: storage.store,
    storage: () => storageStatus(storage, volume),
    timers,
    timeoutScale: settings.timeoutScale,
  });
}

function storageStatus(storage: Storage, volume: Volume): AdminStatus["storage"] {
  const { dataRows, dataBytes, dataWalBytes, reusableBytes, freeBytes, quarantined } = storage.stats();
  const undecodableRecords = storage.store.undecodableRows();
  return {
    keys: dataRows,
    bytes: dataBytes + dataWalBytes,
    reusableBytes,
    volumeFreeBytes: freeBytes,
    memoryBytes: memoryLimitBytes(),
    // A corrupt database is reported instead of the failed commits that it causes.
    error: describeMissing(storage.missingFiles()) || volume.describeCorruption() || storage.recentFailure(),
    quarantined: quarantined.directories,
    ...(undecodableRecords > 0 && { undecodableRecords }),
  };
}

function describeMissing(files: readonly string[]): string {
  if (files.length === 0) return "";
  return (
    `its data directory no longer has ${files.join(", ")}. Only the running process still has this data, so do not ` +
    "restart the node, and make a backup now."
  );
}

export function createNodeStatus(
  { self, settings, node, transport, volume, storage, timers, secret, hash }: NodeComponents,
  {
    isDraining,
    history,
    unsupportedCommands,
    certificateError,
  }: Pick<StatusDeps, "isDraining" | "history" | "unsupportedCommands" | "certificateError">,
): NodeStatus {
  return new NodeStatus({
    self,
    ring: node.ring,
    membership: node.membership,
    recovery: node.recovery,
    misplaced: () => node.transfers.misplaced(),
    directory: transport,
    store: storage.store,
    antiEntropy: node.antiEntropy,
    timers,
    timeoutScale: settings.timeoutScale,
    hash,
    isReadOnly: () => storage.mode() === "read_only",
    readOnlyReason: () => storage.readOnlyReason(),
    isDraining,
    history,
    unsupportedCommands,
    certificateError,
    quorums: { readQuorum: settings.readQuorum, writeQuorum: settings.writeQuorum },
    hints: () => {
      const { hintsByOwner, hintMarkers, hintBytesUsed } = storage.stats();
      const pending = Object.fromEntries(hintsByOwner);
      return {
        pending,
        handoffAgeMs: node.handoff.handoffAgesMs(),
        count: Object.values(pending).reduce((sum, count) => sum + count, 0),
        markers: hintMarkers,
        bytes: hintBytesUsed,
        maxBytes: settings.maxHintBytes,
        lost: node.hintLosses.databaseLoss ?? null,
      };
    },
    tombstones: () => storage.stats().tombstones,
    tombstoneGc: node.tombstoneGc,
    access: node.acl,
    secret: () => ({ signingKeyId: secret.current.id, acceptedKeyIds: secret.accepted.map(({ id }) => id) }),
    storage: () => storageStatus(storage, volume),
    startedMs: performance.now(),
    nowMs: () => node.clusterClock.nowMs(),
    monotonicMs: () => performance.now(),
  });
}

export function createRequestMonitor(
  { self, node, transport, storage, timers }: NodeComponents,
  status: NodeStatus,
  options: { readonly log: Log; readonly slowRequestMs: number },
): RequestMonitor {
  return new RequestMonitor({
    ...options,
    self: self.id,
    delays: new Delays({ clock: wallClock, timers, disk: storage.store }),
    names: () => knownNames({ self, directory: transport, membership: node.membership }),
    locate: (key) => {
      const list = status.preferenceList(key);
      const owners = list?.owners.map(({ id }) => id as NodeId) ?? [];
      return (
        list && { position: list.position, downOwners: owners.filter((id) => !node.membership.isHealthy(id)) }
      );
    },
  });
}

export function createBucketSizes({ self, node, storage, timers }: NodeComponents): BucketSizes {
  const { ring, recovery } = node;
  return new BucketSizes({
    store: storage.store,
    isEmpty: () => storage.store.rows().data === 0,
    owned: () => {
      const partitionCount = ring.current()?.parameters.partitions;
      if (partitionCount === undefined || recovery.lacksOwnedData || recovery.staleData.isStaleOrOutvoted)
        return undefined;
      const all = Array.from({ length: partitionCount }, (_, partition) => partition);
      return {
        partitionCount,
        partitions: all.filter((each) => ring.routes(each).read.owners.includes(self.id)),
      };
    },
    clock: wallClock,
    timers,
    nowMs: () => node.clusterClock.nowMs(),
  });
}

export function createClusterView(
  { node, settings }: NodeComponents,
  {
    status,
    handleQuery,
    ringChanges,
  }: { status: NodeStatus; handleQuery: AdminQueryHandler; ringChanges: RingAdmin },
): ClusterView {
  return new ClusterView({
    status,
    ring: node.ring,
    change: () => ringChanges.progress(),
    settings,
    queries: node.adminQueries,
    handleQuery,
    timeoutScale: settings.timeoutScale,
    monotonicMs: () => performance.now(),
  });
}

export function createNodeAdmin(
  { self, settings, node, transport, storage }: NodeComponents,
  { dataDir }: Pick<NodeConfig, "dataDir">,
  { log, requestRestart }: AdminHooks,
): NodeAdmin {
  return new NodeAdmin({
    self,
    ring: node.ring,
    membership: node.membership,
    directory: transport,
    antiEntropy: node.antiEntropy,
    staleData: node.recovery.staleData,
    quotas: node.quotas,
    quarantineRecords: () => quarantineRecords(storage.store, dataDir, log),
    timeoutScale: settings.timeoutScale,
    rows: () => storage.stats().dataRows + storage.stats().hintRows,
    dial: (address) => transport.dialOnce(address),
    adopt: (id) => {
      writeIdentity(dataDir, id);
      const message = `${nodeName(self.id)} adopted the identity of ${nodeName(id)} and is restarting`;
      log({ level: "warn", event: "identity_adopted", message, adoptedId: id });
      requestRestart();
    },
  });
}
