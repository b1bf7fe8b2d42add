import type { Log } from "../common/log.ts";
import { adoptIdentity } from "./adapters/node-identity.ts";
import type { PeerTransport } from "./adapters/peers/transport.ts";
import type { KeyedHash, LifeTimers } from "./adapters/runtime.ts";
import type { ClusterSecret } from "./adapters/secret.ts";
import type { Storage } from "./adapters/sqlite/threads.ts";
import type { NodeConfig } from "./config/config.ts";
import { nodeName } from "./core/node-id.ts";
import type { DynamoNode } from "./core/node.ts";
import type { AnswerQuestion, PeerDescription } from "./core/ports/transport.ts";
import type { NodeSettings } from "./core/settings.ts";
import { ClusterView } from "./http/admin/cluster.ts";
import { RingAdmin } from "./http/admin/ring.ts";
import { NodeAdmin } from "./http/admin/routes.ts";
import { NodeStatus, type StatusDeps } from "./http/admin/status.ts";

/** Wires the components of a running node into the objects behind the admin API. */
export interface AdministeredNode {
  readonly self: PeerDescription;
  readonly settings: NodeSettings;
  readonly secret: ClusterSecret;
  readonly hash: KeyedHash;
  readonly storage: Storage;
  readonly timers: LifeTimers;
  readonly transport: PeerTransport;
  readonly node: DynamoNode;
}

interface AdminSurroundings {
  readonly log: Log;
  /** Asks the process to shut the node down gracefully and start it again. */
  readonly onRestartDue: () => void;
}

export function ringAdmin({ self, node, transport, storage, timers }: AdministeredNode): RingAdmin {
  const { ring, membership, ringChanges, transfers } = node;
  return new RingAdmin({
    self,
    directory: transport,
    membership,
    ring,
    changes: ringChanges,
    blockers: () => transfers.blockers(),
    store: storage.store,
    storage: () => keptIn(storage),
    timers,
  });
}

function keptIn(storage: Storage): { keys: number; bytes: number; volumeFreeBytes: number } {
  const { dataRows, dataBytes, dataLogBytes, freeBytes } = storage.stats();
  return { keys: dataRows, bytes: dataBytes + dataLogBytes, volumeFreeBytes: freeBytes };
}

export function nodeStatus(
  { self, settings, node, transport, storage, timers, secret, hash }: AdministeredNode,
  { isDraining, history, unserved }: Pick<StatusDeps, "isDraining" | "history" | "unserved">,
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
    hash,
    isReadOnly: () => storage.mode() === "read_only",
    readOnlyReason: () => storage.readOnlyReason(),
    isDraining,
    history,
    unserved,
    hints: () => {
      const { hintsByOwner, hintMarkers, hintBytesUsed } = storage.stats();
      const pending = Object.fromEntries(hintsByOwner);
      return {
        pending,
        count: Object.values(pending).reduce((sum, count) => sum + count, 0),
        markers: hintMarkers,
        bytes: hintBytesUsed,
        maxBytes: settings.maxHintBytes,
        lost: node.hintLosses.databaseLoss ?? null,
      };
    },
    tombstones: () => storage.stats().tombstones,
    seals: node.seals,
    access: node.access,
    secret: () => ({ signs: secret.current.id, accepts: secret.accepted.map(({ id }) => id) }),
    storage: () => keptIn(storage),
    startedMs: performance.now(),
    nowMs: () => performance.now(),
  });
}

export function clusterView(
  { node, settings }: AdministeredNode,
  { status, answer, ringChanges }: { status: NodeStatus; answer: AnswerQuestion; ringChanges: RingAdmin },
): ClusterView {
  return new ClusterView({
    status,
    ring: node.ring,
    change: () => ringChanges.progress(),
    settings,
    questions: node.questions,
    answer,
    nowMs: () => performance.now(),
  });
}

export function nodeAdmin(
  { self, node, transport, storage }: AdministeredNode,
  { dataDir }: Pick<NodeConfig, "dataDir">,
  { log, onRestartDue }: AdminSurroundings,
): NodeAdmin {
  return new NodeAdmin({
    self,
    ring: node.ring,
    membership: node.membership,
    directory: transport,
    antiEntropy: node.antiEntropy,
    copies: node.recovery.copies,
    rows: () => storage.stats().dataRows + storage.stats().hintRows,
    adopt: (id) => {
      adoptIdentity(dataDir, id);
      const message = `${nodeName(self.id)} takes the identity of ${nodeName(id)} and starts again`;
      log({ level: "warn", event: "identity_adopted", message, adoptedId: id });
      onRestartDue();
    },
  });
}
