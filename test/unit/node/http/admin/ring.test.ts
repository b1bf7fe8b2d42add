import { expect } from "chai";
import { adminToken } from "../../../../../common/api/credentials.ts";
import type { RingChangeProgress, RingPlan } from "../../../../../common/api/ring.ts";
import { coreError } from "../../../../../node/core/errors.ts";
import { readError } from "../../../../../node/core/ports/replica-store.ts";
import {
  type ChangeResult,
  consensusTimeout,
  type SubmissionErrorCode,
  type SubmittedChange,
  type SubmittedSettings,
} from "../../../../../node/core/reconfig/changes.ts";
import type { ForgetRequest, ForgetResult } from "../../../../../node/core/reconfig/forget.ts";
import type { Blocker } from "../../../../../node/core/reconfig/transitions.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import type { AdminError } from "../../../../../node/http/admin/bodies.ts";
import {
  partitionBytes,
  type PlannedChange,
  RingAdmin,
  type RingAdminDeps,
} from "../../../../../node/http/admin/ring.ts";
import type { NodeStatus } from "../../../../../node/http/admin/status.ts";
import { Connections } from "../../../../../node/http/connections.ts";
import { defaultHttpLimits } from "../../../../../node/http/limits.ts";
import { closeGracefully, createServer, listen } from "../../../../../node/http/listen.ts";
import { Listener } from "../../../../../node/server/listener.ts";
import { applyChange } from "../../core/reconfig/step-fixtures.ts";
import { member, makeMembers, nodeId, makeRing } from "../../../../support/virtual/ring-fixtures.ts";
import { errorCode, sendRequest, type RawResponse, request } from "../../../../support/api/raw-http.ts";
import { adminApp } from "./admin-app.ts";

const PARTITIONS = 16;

/** Node 0 of a three-node ring, which also knows nodes 3 and 4. Every partition has `keys` keys. */
function createAdmin(
  ring: Ring | undefined,
  { keys = 10, blockers = [] as readonly Blocker[], diskWorks = true, down = [] as readonly string[] } = {},
): RingAdmin {
  const peers = [1, 2, 3, 4].map((n) => ({
    id: nodeId(n),
    name: `node-${n}`,
    address: `10.0.0.${n}:7080`,
    zone: "",
  }));
  const summaries = Array.from({ length: PARTITIONS }, () => ({ root: new Uint8Array(16), keys }));
  return new RingAdmin({
    timeoutScale: 1,
    self: { id: nodeId(0), address: "10.0.0.0:7080", zone: "" },
    directory: { peers: () => peers },
    membership: {
      known: () => [],
      isHealthy: (id: string) => !down.includes(id),
      isMember: (id: string) => ring?.members.some((known) => known.id === id),
    },
    ring: { current: () => ring, hash: () => "ab" },
    blockers: () => blockers,
    awaitedOffers: () => [],
    store: {
      partitionRoots: () =>
        Promise.resolve(diskWorks ? { kind: "read", partitions: summaries } : readError("disk")),
    },
    storage: () => ({ keys: PARTITIONS * keys, bytes: PARTITIONS * keys * 100 }),
    timers: { after: () => () => {} },
  } as unknown as RingAdminDeps);
}

const stableRing = makeRing({ members: makeMembers(3), partitions: PARTITIONS });
const join = { type: "join", joining: [nodeId(3), nodeId(4)], leaving: [] } as const;

async function planned(admin: RingAdmin): Promise<RingPlan> {
  const result = await admin.plan(join);
  if ("kind" in result) throw new Error(result.message);
  return result;
}

describe("RingAdmin.plan", () => {
  it("reports each node's share before and after, the replica transfers, and the estimated bytes", async () => {
    const plan = await planned(createAdmin(stableRing));
    expect(plan).to.include({ epoch: stableRing.epoch, hash: "ab", type: "join" });
    const joined = plan.nodes.find(({ id }) => id === nodeId(3))!;
    expect(joined).to.include({ address: "10.0.0.3:7080" });
    expect([joined.owned.before, joined.replicas.before]).to.deep.equal([0, 0]);
    const received = plan.transfers.filter(({ to }) => to === nodeId(3)).length;
    expect(received).to.equal(joined.replicas.after);
    expect(joined.incomingBytes).to.equal(received * 10 * 100);
    expect(plan.bytesMoved).to.equal(plan.transfers.length * 10 * 100);
    expect(plan.transfers.every(({ from }) => from !== null)).to.equal(true);
  });

  it("reports unknown sizes if the disk read fails, and zero bytes for an empty store", async () => {
    const withoutSizes = await planned(createAdmin(stableRing, { diskWorks: false }));
    expect([withoutSizes.bytesMoved, withoutSizes.nodes[0]!.incomingBytes]).to.deep.equal([null, null]);
    expect((await planned(createAdmin(stableRing, { keys: 0 }))).bytesMoved).to.equal(0);
  });

  it("fails at once without a majority, and names the way out", async () => {
    const result = await createAdmin(stableRing, { down: [nodeId(1), nodeId(2)] }).plan(join);
    expect(result).to.have.property("message").that.includes("ring forget node-1 node-2");
  });

  it("fails without a ring, for an unknown node, and for a change that the planner rejects", async () => {
    expect(await createAdmin(undefined).plan(join)).to.include({ kind: "failed", code: "no_ring" });
    const unknownNode = await createAdmin(stableRing).plan({ ...join, joining: [nodeId(9)] });
    expect(unknownNode).to.include({ kind: "failed", code: "not_joinable" });
    const leave = await createAdmin(stableRing).plan({ type: "leave", joining: [], leaving: [nodeId(1)] });
    expect(leave).to.include({ kind: "failed", code: "too_few_members" });
  });
});

describe("RingAdmin.progress", () => {
  const { transfer, cutover } = applyChange(stableRing, {
    type: "join",
    joining: [member(3), member(4)],
    leaving: [],
  });

  it("is undefined when no change is in progress", () => {
    expect(createAdmin(stableRing).progress()).to.equal(undefined);
    expect(createAdmin(undefined).progress()).to.equal(undefined);
  });

  it("counts the completed replicas and reports what blocks the next step", () => {
    const blockers = [{ partition: 2, node: nodeId(3), actual: 1, required: 2 }];
    const progress = createAdmin(transfer, { blockers }).progress()!;
    expect(progress).to.include({ phase: "transfer", type: "join", node: nodeId(3), epoch: transfer.epoch });
    expect(progress.joining).to.deep.equal([nodeId(3), nodeId(4)]);
    expect(progress.total - progress.moved).to.equal(1);
    expect(progress.waitingFor).to.include("partition 2").and.include("1 of 2");
    const stuck = createAdmin(transfer, { blockers, down: [nodeId(1)] }).progress()!;
    expect(stuck.waitingFor).to.include("ring forget node-1");
    expect(createAdmin(transfer).progress()!.waitingFor).to.equal("");
    const cutoverProgress = createAdmin(cutover, {
      blockers: [{ partition: 0, node: undefined, actual: 1, required: 2 }],
    }).progress()!;
    expect([cutoverProgress.phase, cutoverProgress.moved]).to.deep.equal(["cutover", cutoverProgress.total]);
    expect(cutoverProgress.waitingFor).to.include("yet to persist this epoch");
  });
});

const A = "11111111-1111-4111-8111-111111111111";
const B = "22222222-2222-4222-8222-222222222222";
const SECRET = new Uint8Array(32).fill(9);

const EFFECT = { lostPartitions: 1, incompletePartitions: 2, canceledChange: null };
const PLAN: RingPlan = {
  generation: 0,
  epoch: 4,
  hash: "ab",
  type: "join",
  joining: [A],
  leaving: [],
  nodes: [],
  transfers: [{ partition: 0, from: null, to: A }],
  minReplicasMoved: 1,
  ownersMoved: 1,
  minOwnersMoved: 1,
  bytesMoved: 12,
};

const RING = {
  format: 1,
  clusterId: "c",
  generation: 0,
  epoch: 7,
  hash: "cd",
  parameters: { partitions: 8, replicas: 3, hash: "md5", leafFormat: 1 },
  featureLevel: 1,
  members: [],
  owners: [],
  change: null,
  minAcceptedEpoch: 7,
  departed: [],
  buckets: [],
};

/** Returns the results that the test configures, and records its calls. */
class ScriptedRing implements Pick<RingAdmin, keyof RingAdmin> {
  buckets: readonly object[] = [];
  readonly calls: unknown[] = [];
  change: ChangeResult = { kind: "decided", decided: { generation: 0, epoch: 5, hash: "ef" } };
  planned: RingPlan | AdminError = PLAN;
  forgotten: ForgetResult = {
    kind: "decided",
    decided: { generation: 1, epoch: 6, hash: "ff" },
    effect: EFFECT,
  };
  current: RingChangeProgress | undefined;

  plan(change: PlannedChange): Promise<RingPlan | AdminError> {
    this.calls.push(change);
    return Promise.resolve(this.planned);
  }
  submit(change: SubmittedChange): Promise<ChangeResult> {
    this.calls.push(change);
    return Promise.resolve(this.change);
  }
  cancel(changeId: string): Promise<ChangeResult> {
    this.calls.push(changeId);
    return Promise.resolve(this.change);
  }
  forget(forget: ForgetRequest): Promise<ForgetResult> {
    this.calls.push(forget);
    return Promise.resolve(this.forgotten);
  }
  acknowledgeLoss(epoch: number): Promise<ChangeResult> {
    this.calls.push(epoch);
    return Promise.resolve(this.change);
  }
  configure(settings: SubmittedSettings): Promise<ChangeResult> {
    this.calls.push(settings);
    return Promise.resolve(this.change);
  }
  progress(): RingChangeProgress | undefined {
    return this.current;
  }
}

describe("ring change routes", () => {
  let changes = new ScriptedRing();
  const target = { host: "127.0.0.1", port: 0 };
  const server = createServer(defaultHttpLimits);
  const connections = new Connections(server, defaultHttpLimits, { connectionRejected: () => undefined });

  before(async () => {
    const forward: Pick<RingAdmin, keyof RingAdmin> = {
      plan: (change) => changes.plan(change),
      submit: (change) => changes.submit(change),
      cancel: (id) => changes.cancel(id),
      forget: (forget) => changes.forget(forget),
      acknowledgeLoss: (epoch) => changes.acknowledgeLoss(epoch),
      configure: (settings) => changes.configure(settings),
      progress: () => changes.progress(),
    };
    const status = { ring: () => ({ ...RING, buckets: changes.buckets }) } as unknown as NodeStatus;
    server.on("request", adminApp(SECRET, { ringChanges: forward, status }));
    target.port = (await listen(server, { host: "127.0.0.1", port: 0 })).port;
  });
  after(() => closeGracefully(new Listener(server, { allowHalfOpen: true }), connections, 200));
  beforeEach(() => (changes = new ScriptedRing()));

  const json = (response: RawResponse): unknown => JSON.parse(response.body.toString("utf8"));
  const post = (path: string, body: unknown, token = true): Promise<RawResponse> =>
    sendRequest(
      target,
      request(
        "POST",
        `/admin/v1/ring/${path}`,
        ["Content-Type: application/json", ...(token ? [`Authorization: Bearer ${adminToken(SECRET)}`] : [])],
        JSON.stringify(body),
      ),
    );

  it("forwards a validated change with omitted lists defaulted to empty, and returns the decided ring", async () => {
    const submitted = await post("changes", { changeId: "c-1", epoch: 4, type: "join", joining: [A, B] });
    expect([submitted.status, json(submitted)]).to.deep.equal([
      200,
      { changeId: "c-1", generation: 0, epoch: 5, hash: "ef" },
    ]);
    const response = await post("plan", { type: "replace", joining: [A], leaving: [B] });
    expect([response.status, json(response)]).to.deep.equal([200, PLAN]);
    expect((await post("changes/cancel", { changeId: "c-1" })).status).to.equal(200);
    const forgotten = await post("forget", { nodes: [A], generation: 0, epoch: 4 });
    expect(json(forgotten)).to.deep.equal({ generation: 1, epoch: 6, hash: "ff", ...EFFECT });
    expect(changes.calls).to.deep.equal([
      { changeId: "c-1", epoch: 4, type: "join", joining: [A, B], leaving: [] },
      { type: "replace", joining: [A], leaving: [B] },
      "c-1",
      { nodes: [A], generation: 0, epoch: 4 },
    ]);
  });

  it("requires the token to plan or change the ring, but not to read progress", async () => {
    for (const path of ["plan", "changes", "changes/cancel", "forget", "loss/acknowledge"])
      expect((await post(path, {}, false)).status, path).to.equal(401);
    const progress = await sendRequest(target, request("GET", "/admin/v1/ring/changes/current"));
    expect([progress.status, json(progress)]).to.deep.equal([200, {}]);
    expect(changes.calls).to.deep.equal([]);
    const wrong = await sendRequest(target, request("GET", "/admin/v1/ring/changes"));
    expect([wrong.status, wrong.headers.get("allow")]).to.deep.equal([405, "POST"]);
  });

  it("returns the progress of the current change", async () => {
    changes.current = {
      changeId: "c-1",
      type: "join",
      phase: "transfer",
      epoch: 5,
      node: A,
      joining: [A],
      leaving: [],
      moved: 3,
      total: 9,
      nodes: [{ id: A, moved: 3, total: 9 }],
      waitingFor: "6 replicas",
    };
    const progress = await sendRequest(target, request("GET", "/admin/v1/ring/changes/current"));
    expect(json(progress)).to.deep.equal(changes.current);
  });

  it("returns 400 for an invalid change, 409 with the ring for a conflict, and 503 for an unknown result", async () => {
    const body = { changeId: "c-1", epoch: 4, type: "leave", leaving: [A] };
    const rejectWith = async (code: SubmissionErrorCode): Promise<RawResponse> => {
      changes.change = { kind: "failed", code, message: "why" };
      return post("changes", body);
    };
    for (const code of [
      "nothing_to_change",
      "invalid_change_type",
      "replacement_count_mismatch",
      "duplicate_node",
    ] as const) {
      const response = await rejectWith(code);
      expect([response.status, errorCode(response)]).to.deep.equal([400, code]);
    }
    for (const code of [
      "stale_epoch",
      "concurrent_change",
      "change_in_progress",
      "too_few_members",
      "not_joinable",
    ] as const) {
      const response = await rejectWith(code);
      expect([response.status, errorCode(response)]).to.deep.equal([409, code]);
      expect(json(response)).to.have.property("ring").that.deep.equals(RING);
    }
    changes.change = consensusTimeout("no proposal was sent", false);
    expect(json(await post("changes", body))).to.have.nested.property("error.maybeApplied", false);
    changes.change = consensusTimeout("no majority", true);
    const timedOut = await post("changes", body);
    expect([timedOut.status, errorCode(timedOut)]).to.deep.equal([503, "consensus_timeout"]);
    expect(json(timedOut)).to.have.nested.property("error.maybeApplied", true);
    changes.change = coreError("no_ring", "no ring");
    expect((await post("changes", body)).status).to.equal(503);
    changes.forgotten = coreError("members_unreachable", "one member is unresponsive");
    const unreachable = await post("forget", { nodes: [A], generation: 0, epoch: 4 });
    expect([unreachable.status, errorCode(unreachable)]).to.deep.equal([503, "members_unreachable"]);
    expect(json(unreachable)).to.have.nested.property("error.maybeApplied", false);
  });

  const put = (body: unknown): Promise<RawResponse> => {
    const headers = ["Content-Type: application/json", `Authorization: Bearer ${adminToken(SECRET)}`];
    return sendRequest(target, request("PUT", "/admin/v1/buckets", headers, JSON.stringify(body)));
  };

  it("reads and replaces the entire list of bucket settings", async () => {
    const current = await sendRequest(target, request("GET", "/admin/v1/buckets"));
    expect(json(current)).to.deep.equal({ epoch: 7, buckets: [] });
    const list = { epoch: 7, buckets: [{ name: "sessions", ttlSeconds: 60, maxAgeSeconds: 600 }] };
    const set = await put(list);
    expect([set.status, json(set)]).to.deep.equal([200, { generation: 0, epoch: 5, hash: "ef" }]);
    expect((await put({ epoch: 7, buckets: [] })).status).to.equal(200);
    expect(changes.calls).to.deep.equal([list, { epoch: 7, buckets: [] }]);
    changes.change = coreError("change_in_progress", "why");
    const rejected = await put(list);
    expect([rejected.status, errorCode(rejected)]).to.deep.equal([409, "change_in_progress"]);
    expect(json(rejected)).to.have.property("ring").that.deep.equals(RING);
    changes.change = consensusTimeout("no majority", true);
    expect((await put(list)).status).to.equal(503);
    const unauthenticated = await sendRequest(
      target,
      request("PUT", "/admin/v1/buckets", ["Content-Type: application/json"], JSON.stringify(list)),
    );
    expect(unauthenticated.status).to.equal(401);
  });

  it("lets a Redis database keep a maximum age that it already has, but not change it", async () => {
    const redis = { name: "redis.0", ttlSeconds: 2, maxAgeSeconds: 3 };
    changes.buckets = [redis];
    expect((await put({ epoch: 7, buckets: [redis, { name: "b", ttlSeconds: 1 }] })).status).to.equal(200);
    expect((await put({ epoch: 7, buckets: [{ ...redis, maxAgeSeconds: 4 }] })).status).to.equal(400);
  });

  it("names the invalid field in a list of bucket settings", async () => {
    for (const [buckets, pattern] of [
      [[{ name: "a" }, { name: "b", ttlSecond: 60 }], /^buckets\[1\]: unknown field "ttlSecond"/],
      [
        [{ name: "b", ttlSeconds: 1.5 }],
        /^buckets\[0\]\.ttlSeconds must be an integer\. Description: Default `ttl_s`/,
      ],
      [[{ name: "b", maxAgeSeconds: 9 }], /^buckets\[0\]\.maxAgeSeconds: requires ttlSeconds/],
      [[{ name: "carts-*", quotaKeys: 9 }], /^buckets\[0\]\.name: .* patterns are not supported/],
      [
        [{ name: "redis.0", ttlSeconds: 2, maxAgeSeconds: 3 }],
        /^buckets\[0\]\.maxAgeSeconds: redis\.0 is a Redis database/,
      ],
      [{}, /^buckets must be an array/],
    ] as const) {
      const response = await put({ epoch: 7, buckets });
      expect([response.status, errorCode(response)]).to.deep.equal([400, "invalid_request"]);
      expect(json(response)).to.have.nested.property("error.message").that.matches(pattern);
    }
    expect((await put({ buckets: [] })).status).to.equal(400);
    expect(changes.calls).to.deep.equal([]);
  });

  it("rejects an invalid body before calling RingAdmin", async () => {
    const change = { changeId: "c-1", epoch: 4, type: "join", joining: [A] };
    const bad: [string, unknown][] = [
      ["changes", []],
      ["changes", {}],
      ["changes", { ...change, changeId: "" }],
      ["changes", { ...change, changeId: "a b" }],
      ["changes", { ...change, changeId: "x".repeat(129) }],
      ["changes", { ...change, epoch: 0 }],
      ["changes", { ...change, epoch: "4" }],
      ["changes", { ...change, type: "grow" }],
      ["changes", { ...change, joining: [A, A] }],
      ["changes", { ...change, joining: A }],
      ["changes", { ...change, joining: ["127.0.0.1:7081"] }],
      ["changes", { ...change, leave: [B] }],
      ["plan", change],
      ["plan", { type: "join", joining: Array.from({ length: 501 }, (_, i) => idOf(i)) }],
      ["changes/cancel", {}],
      ["changes/cancel", { changeId: "c-1", epoch: 4 }],
      ["forget", { nodes: [], generation: 0, epoch: 4 }],
      ["forget", { nodes: [A], generation: -1, epoch: 4 }],
      ["forget", { nodes: [A], epoch: 4 }],
    ];
    for (const [path, body] of bad) {
      const response = await post(path, body);
      expect([response.status, errorCode(response)], JSON.stringify(body)).to.deep.equal([
        400,
        "invalid_request",
      ]);
    }
    expect(changes.calls).to.deep.equal([]);
  });
});

function idOf(n: number): string {
  return `00000000-0000-4000-8000-${String(n).padStart(12, "0")}`;
}

describe("partitionBytes", () => {
  const summaries = (...keys: number[]): { root: Uint8Array; keys: number }[] =>
    keys.map((count) => ({ root: new Uint8Array(16), keys: count }));

  it("multiplies keys by the mean key size, and assigns the mean to partitions not stored locally", () => {
    expect(partitionBytes(summaries(4, 0, 8, 0), { keys: 12, bytes: 1_200 })).to.deep.equal([
      400, 600, 800, 600,
    ]);
  });

  it("is zero for an empty store", () => {
    expect(partitionBytes(summaries(0, 0), { keys: 0, bytes: 40_960 })).to.deep.equal([0, 0]);
  });
});
