import { nodeTimers, wallClock } from "../../../node/adapters/runtime.ts";
import type { Coordinator } from "../../../node/core/coordinator/coordinator.ts";
import type {
  BucketKey,
  DeleteRequest,
  GetRequest,
  PageRequest,
  PutRequest,
  RequestError,
} from "../../../node/core/coordinator/types.ts";
import { MemoryBudget } from "../../../node/core/memory-budget.ts";
import { Admission } from "../../../node/core/requests/admission.ts";
import { Executor } from "../../../node/core/requests/executor.ts";
import type { Op, Request as AnyRequest, Result } from "../../../node/core/requests/operations.ts";
import type { Ring } from "../../../node/core/ring/ring.ts";
import { defaultSettings } from "../../../node/core/settings.ts";
import { LuaInterpreter } from "../../../node/redis/scripts/interpreter.ts";
import { execute, UNMONITORED, userNamed } from "../virtual/world/execute.ts";
import { ClusterHarness } from "../virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../virtual/ring-fixtures.ts";

type Request<M extends Op> = Parameters<Coordinator[M]>[0];

/** All clusters share it, because it keeps nothing between scripts. */
const interpreter = new LuaInterpreter({
  isEnabled: true,
  maxValueBytes: 1024 * 1024,
  timeoutScale: 100,
  onError: (error) => {
    throw error;
  },
});

/**
 * The coordinator of an in-memory cluster (cluster-harness.ts), for tests of the servers that run in real time.
 * It records requests, and can hold them back or fail them. The cluster starts with the first request, and its
 * timers advance only while there is one.
 */
export class ClusterService implements Pick<Coordinator, Op> {
  /** The requests so far, in order. */
  readonly puts: PutRequest[] = [];
  readonly gets: GetRequest[] = [];
  readonly pages: PageRequest[] = [];
  readonly deletes: DeleteRequest[] = [];
  readonly conditionals: Request<"conditional">[] = [];
  /** If set, requests wait for this promise. */
  gate: Promise<void> | undefined;
  /** If set, requests fail with this error, or with the one that this function returns for them. */
  failure:
    RequestError | ((method: Op, request: { key?: Uint8Array }) => RequestError | undefined) | undefined;
  onWritten: (name: BucketKey) => void = () => undefined;
  readonly #nowMs: () => number;
  readonly #ring: Ring;
  #cluster: Promise<ClusterHarness> | undefined;
  #pending = 0;
  #sent = 0;
  #isAdvancing = false;

  /** `nowMs` is the cluster time, which dates values and decides when they expire. */
  constructor(nowMs: () => number = Date.now, ring = makeRing({ members: makeMembers(3), partitions: 8 })) {
    this.#nowMs = nowMs;
    this.#ring = ring;
  }

  put = (request: PutRequest) => this.#call("put", request, this.puts);
  get = (request: GetRequest) => this.#call("get", request, this.gets);
  delete = (request: DeleteRequest) => this.#call("delete", request, this.deletes);
  scan = (request: PageRequest) => this.#call("scan", request, this.pages);
  changes = (request: Request<"changes">) => this.#call("changes", request);
  update = (request: Request<"update">) => this.#call("update", request);
  renew = (request: Request<"renew">) => this.#call("renew", request);
  range = (request: Request<"range">) => this.#call("range", request);
  deleteRange = (request: Request<"deleteRange">) => this.#call("deleteRange", request);
  conditional = (request: Request<"conditional">) => this.#call("conditional", request, this.conditionals);

  /** An executor in real time, with this as its coordinator. */
  createExecutor(maxInflightBytes: number, maxRequests = 256): { executor: Executor; admission: Admission } {
    const admission = new Admission({
      ...UNMONITORED,
      clock: wallClock,
      timers: nodeTimers,
      settings: { ...defaultSettings, maxRequests },
      budget: new MemoryBudget(maxInflightBytes),
    });
    const executor = new Executor({
      admission,
      coordinator: this,
      throttle: { recordRequest: () => {} },
      isStaleOrOutvoted: () => false,
      checkQuota: () => undefined,
      ownerQuorums: () => ({ pw: Math.min(2, this.#ring.members.length) }),
    });
    return { executor, admission };
  }

  /** Starts the cluster if necessary. Its time may be advanced only between requests. */
  cluster(): Promise<ClusterHarness> {
    return (this.#cluster ??= this.#start());
  }

  async #start(): Promise<ClusterHarness> {
    const nodes = this.#ring.members.length;
    const quorum = Math.min(2, nodes);
    // The sizes are generous, so that only the limits of the server under test apply.
    const settings = {
      readQuorum: quorum,
      writeQuorum: quorum,
      maxRecordBytes: 2 ** 27,
      maxInflightBytes: 2 ** 30,
    };
    const cluster = new ClusterHarness({ nodes, ring: this.#ring, settings, interpreter });
    for (const node of cluster.nodes) node.beforeStart = (core) => (core.clusterClock.nowMs = this.#nowMs);
    await cluster.start();
    await untilAllCount(cluster);
    return cluster;
  }

  async #call<M extends Op>(method: M, request: Request<M>, log: Request<M>[] = []): Promise<Result<M>> {
    log.push(request);
    await this.gate;
    const failure =
      typeof this.failure === "function" ? this.failure(method, request as BucketKey) : this.failure;
    if (failure !== undefined) return failure as Result<M>;
    const cluster = await this.cluster();
    const { core } = cluster.nodes[0]!;
    // Virtual time would run away during a real wait, so the cluster gets the answer in advance.
    const isGone = (await (request as DeleteRequest).isGone?.()) === true;
    this.#pending += 1;
    try {
      // The executor under test has admitted it, so it shares no queue with the others here.
      const caller = {
        principal: userNamed(String(this.#sent++)),
        reservation: request.reservation,
        isGone: () => isGone,
      };
      const result = execute(core, { ...request, op: method } as AnyRequest, caller) as Promise<Result<M>>;
      void this.#advance(cluster);
      await result;
      if (method === "put" || method === "update" || method === "delete")
        this.onWritten(request as BucketKey);
      return await result;
    } finally {
      this.#pending -= 1;
    }
  }

  /** Only one caller at a time may run the virtual event loop. */
  async #advance(cluster: ClusterHarness): Promise<void> {
    if (this.#isAdvancing) return;
    this.#isAdvancing = true;
    while (this.#pending > 0) await cluster.until(() => this.#pending === 0, 1_000);
    this.#isAdvancing = false;
  }
}

/** A node that has just started counts for a read quorum only after its peers have checked it. */
export async function untilAllCount(cluster: ClusterHarness): Promise<void> {
  const { recovery } = cluster.nodes[0]!.core;
  if (!(await cluster.until(() => cluster.nodes.every(({ id }) => recovery.countsForQuorum(id)), 60_000)))
    throw new Error("a node is still recovering");
}

export function failed(code: RequestError["code"], message: string, maybeApplied = false): RequestError {
  return { kind: "failed", code, message, maybeApplied, context: new Uint8Array(0) };
}
