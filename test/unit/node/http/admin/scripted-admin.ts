import { setTimeout as delay } from "node:timers/promises";
import type { AdminReplica } from "../../../../../common/api/replicas.ts";
import type { BucketKey } from "../../../../../node/core/coordinator/types.ts";
import { coreError } from "../../../../../node/core/errors.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { BootstrapParams, NodeAdmin } from "../../../../../node/http/admin/node-admin.ts";
import type { NodeStatus } from "../../../../../node/http/admin/status.ts";

export const ID = "11111111-1111-4111-8111-111111111111";
export const OTHER = "22222222-2222-4222-8222-222222222222";

const REPLICA: AdminReplica = {
  position: "00".repeat(16),
  partition: 0,
  versionVector: { "00000000000000aa#1": 1 },
  dotCloud: {},
  dots: [],
  cells: 0,
  tombstone: false,
  hintFor: [],
};

const EMPTY_HISTORY = {
  timestampsMs: [],
  requests: [],
  errors: [],
  shed: [],
  p50Ms: [],
  p99Ms: [],
  commitP99Ms: [],
  siblingsP99: [],
  pendingHints: [],
  freeBytes: [],
  clockOffsetSeconds: [],
  certificateDaysRemaining: [],
};

type ResultOf<Method extends keyof NodeAdmin | keyof NodeStatus> = Awaited<
  ReturnType<(NodeAdmin & NodeStatus)[Method]>
>;

/** Returns the results that the test configures, and records its calls. */
export class ScriptedAdmin implements Pick<NodeAdmin, keyof NodeAdmin>, Pick<NodeStatus, keyof NodeStatus> {
  isReady = true;
  hasRing = true;
  readonly requestedKeys: BucketKey[] = [];
  readonly bootstraps: BootstrapParams[] = [];
  replicaResult: ResultOf<"replica"> = REPLICA;
  readonly repairs: number[] = [];
  /** If true, the next repair runs until its request is abandoned. */
  hangsUntilAbandoned = false;
  repairResult: ResultOf<"repair"> = { exchanges: [], recordsMoved: 0, bytesMoved: 0 };
  readonly adopted: NodeId[] = [];
  adoptionResult: ResultOf<"adoptIdentity"> | undefined;
  bootstrapResult: ResultOf<"bootstrapRing"> = { clusterId: "c", epoch: 1, hash: "ab" };

  withdrawalReason(): undefined {}

  ready(): ResultOf<"ready"> {
    return this.isReady ? { ready: true, reason: "serving" } : { ready: false, reason: "draining" };
  }

  reportQuorum(report: ResultOf<"reportQuorum">): ResultOf<"reportQuorum"> {
    return report;
  }

  status(): ResultOf<"status"> {
    return {
      node: {
        id: ID,
        name: "node-1",
        address: "127.0.0.1:7081",
        zone: "a",
        version: "0",
        clientAddress: "127.0.0.1:8081",
      },
      state: "serving",
      stateReason: "",
      clusterId: "c",
      ring: { generation: 0, epoch: 1, hash: "ab" },
      quorums: { readQuorum: 2, writeQuorum: 2 },
      hints: {
        pending: { [OTHER]: 2 },
        handoffAgeMs: {},
        count: 2,
        markers: 1,
        bytes: 3,
        maxBytes: 4,
        lost: null,
      },
      tombstones: 5,
      access: { version: 0, hash: "", error: "" },
      tombstoneGc: { lastRound: null },
      peers: { up: 2, slow: 0, down: 0 },
      antiEntropy: { lastExchange: {} },
      secret: { signingKeyId: 1, acceptedKeyIds: [1] },
      storage: {
        keys: 12,
        bytes: 81_920,
        reusableBytes: 0,
        volumeFreeBytes: 1_073_741_824,
        memoryBytes: 2 ** 30,
        error: "",
        quarantined: [],
      },
      misplaced: { keys: 0, waitingFor: [] },
      recovery: { recovering: false, partitionsRemaining: 0, waitingFor: [], peersAhead: [] },
      uptimeSeconds: 1,
    };
  }

  history(): ResultOf<"history"> {
    return EMPTY_HISTORY;
  }

  members(): ResultOf<"members"> {
    return { members: [] };
  }

  ring(): ResultOf<"ring"> {
    if (!this.hasRing) return undefined;
    return {
      format: 1,
      clusterId: "c",
      generation: 0,
      epoch: 1,
      hash: "ab",
      parameters: { partitions: 8, replicas: 3, hash: "md5", leafFormat: 1 },
      featureLevel: 1,
      members: [],
      owners: [],
      change: null,
      minAcceptedEpoch: 1,
      departed: [],
      buckets: [],
    };
  }

  preferenceList(key: BucketKey): ResultOf<"preferenceList"> {
    this.requestedKeys.push(key);
    return this.hasRing ? { position: "00", partition: 0, owners: [], fallbacks: [] } : undefined;
  }

  async replica(key: BucketKey): Promise<ResultOf<"replica">> {
    this.requestedKeys.push(key);
    return Promise.resolve(this.replicaResult);
  }

  async partitions(): Promise<ResultOf<"partitions">> {
    if (!this.hasRing) return Promise.resolve(coreError("no_ring", "no ring"));
    const partitions = [{ partition: 3, role: "owner" as const, keys: 2, root: "ab".repeat(16) }];
    return Promise.resolve({ partitions });
  }

  async repair(timeoutMs: number, isWanted: () => boolean): Promise<ResultOf<"repair">> {
    this.repairs.push(timeoutMs);
    if (this.hangsUntilAbandoned) {
      while (isWanted()) await delay(5);
      this.hangsUntilAbandoned = false;
    }
    return this.repairResult;
  }

  quotas(): ResultOf<"quotas"> {
    return { buckets: [] };
  }

  async acceptStaleData(): Promise<ResultOf<"acceptStaleData">> {
    return { accepted: true };
  }

  async quarantineRecords(): Promise<ResultOf<"quarantineRecords">> {
    return { records: [] };
  }

  adoptIdentity(id: NodeId): ResultOf<"adoptIdentity"> {
    this.adopted.push(id);
    return this.adoptionResult ?? { id };
  }

  dialPeer(): boolean {
    return true;
  }

  async bootstrapRing(params: BootstrapParams): Promise<ResultOf<"bootstrapRing">> {
    this.bootstraps.push(params);
    return Promise.resolve(this.bootstrapResult);
  }
}
