import { setTimeout as delay } from "node:timers/promises";
import type { AdminReplica } from "../../../../../common/api/replicas.ts";
import type { KeyOfBucket } from "../../../../../node/core/coordinator/types.ts";
import { refuse } from "../../../../../node/core/errors.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { RingFormation } from "../../../../../node/http/admin/ring.ts";
import type { NodeAdmin } from "../../../../../node/http/admin/routes.ts";
import type { NodeStatus } from "../../../../../node/http/admin/status.ts";

export const ID = "11111111-1111-4111-8111-111111111111";
export const OTHER = "22222222-2222-4222-8222-222222222222";

const REPLICA: AdminReplica = {
  position: "00".repeat(16),
  partition: 0,
  versionVector: { "00000000000000aa#1": 1 },
  dotCloud: {},
  dots: [],
  tombstone: false,
  hintFor: [],
};

const EMPTY_HISTORY = {
  atMs: [],
  requests: [],
  errors: [],
  refused: [],
  p50Ms: [],
  p99Ms: [],
  commitP99Ms: [],
  siblingsP99: [],
  waiting: [],
  freeBytes: [],
  clockOffsetSeconds: [],
  certificateDaysRemaining: [],
};

type Answer<Method extends keyof NodeAdmin | keyof NodeStatus> = Awaited<
  ReturnType<(NodeAdmin & NodeStatus)[Method]>
>;

/** Returns the results that the test configures, and records its calls. */
export class ScriptedAdmin implements Pick<NodeAdmin, keyof NodeAdmin>, Pick<NodeStatus, keyof NodeStatus> {
  isReady = true;
  hasRing = true;
  readonly asked: KeyOfBucket[] = [];
  readonly formations: RingFormation[] = [];
  replicaResult: Answer<"replica"> = REPLICA;
  readonly repairs: number[] = [];
  /** If true, the next repair runs until its request is abandoned. */
  hangsUntilUnwanted = false;
  repairResult: Answer<"repair"> = { exchanges: [], recordsMoved: 0, bytesMoved: 0 };
  readonly adopted: NodeId[] = [];
  adoptionResult: Answer<"adoptIdentity"> | undefined;
  formResult: Answer<"bootstrapRing"> = { clusterId: "c", epoch: 1, hash: "ab" };

  ready(): Answer<"ready"> {
    return this.isReady ? { ready: true, reason: "serving" } : { ready: false, reason: "draining" };
  }

  status(): Answer<"status"> {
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
      hints: { pending: { [OTHER]: 2 }, count: 2, markers: 1, bytes: 3, maxBytes: 4, lost: null },
      tombstones: 5,
      access: { version: 0, hash: "", problem: "" },
      seals: { lastRound: null },
      peers: { up: 2, slow: 0, down: 0 },
      antiEntropy: { lastExchange: {} },
      secret: { signs: 1, accepts: [1] },
      storage: { keys: 12, bytes: 81_920, volumeFreeBytes: 1_073_741_824 },
      misplaced: { keys: 0, waitingFor: [] },
      recovery: { recovering: false, partitionsRemaining: 0, waitingFor: [], peersAhead: [] },
      uptimeSeconds: 1,
    };
  }

  history(): Answer<"history"> {
    return EMPTY_HISTORY;
  }

  members(): Answer<"members"> {
    return { members: [] };
  }

  ring(): Answer<"ring"> {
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

  preferenceList(key: KeyOfBucket): Answer<"preferenceList"> {
    this.asked.push(key);
    return this.hasRing ? { position: "00", partition: 0, owners: [], fallbacks: [] } : undefined;
  }

  async replica(key: KeyOfBucket): Promise<Answer<"replica">> {
    this.asked.push(key);
    return Promise.resolve(this.replicaResult);
  }

  async partitions(): Promise<Answer<"partitions">> {
    if (!this.hasRing) return Promise.resolve(refuse("no_ring", "no ring"));
    const partitions = [{ partition: 3, role: "owner" as const, keys: 2, root: "ab".repeat(16) }];
    return Promise.resolve({ partitions });
  }

  async repair(timeoutMs: number, isWanted: () => boolean): Promise<Answer<"repair">> {
    this.repairs.push(timeoutMs);
    if (this.hangsUntilUnwanted) {
      while (isWanted()) await delay(5);
      this.hangsUntilUnwanted = false;
    }
    return this.repairResult;
  }

  async acceptStaleData(): Promise<Answer<"acceptStaleData">> {
    return { kept: true };
  }

  adoptIdentity(id: NodeId): Answer<"adoptIdentity"> {
    this.adopted.push(id);
    return this.adoptionResult ?? { id };
  }

  async bootstrapRing(formation: RingFormation): Promise<Answer<"bootstrapRing">> {
    this.formations.push(formation);
    return Promise.resolve(this.formResult);
  }
}
