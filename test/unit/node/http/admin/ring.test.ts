import { expect } from "chai";
import { adminToken } from "../../../../../common/api/credentials.ts";
import type { RingChangeProgress, RingPlan } from "../../../../../common/api/ring.ts";
import { refuse } from "../../../../../node/core/errors.ts";
import type {
  ChangeResult,
  RecoveryAttempt,
  SubmittedChange,
  SubmittedRecovery,
  SubmittedSettings,
} from "../../../../../node/core/reconfig/changes.ts";
import type { Blocker } from "../../../../../node/core/reconfig/transitions.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import type { AdminRefusal } from "../../../../../node/http/admin/bodies.ts";
import {
  addRingChangeRoutes,
  parseRingFormation,
  partitionBytes,
  type PlannedChange,
  RingAdmin,
  type RingAdminDeps,
} from "../../../../../node/http/admin/ring.ts";
import { addBucketRoutes } from "../../../../../node/http/admin/routes.ts";
import { requireToken } from "../../../../../node/http/admin/server.ts";
import { Connections } from "../../../../../node/http/connections.ts";
import { addFallbacks, createApp } from "../../../../../node/http/express.ts";
import { defaultHttpLimits } from "../../../../../node/http/limits.ts";
import { closeGracefully, createServer, listen } from "../../../../../node/http/listen.ts";
import { Listener } from "../../../../../node/server/listener.ts";
import { changed } from "../../core/reconfig/changed-rings.ts";
import { member, membersOf, nodeId, ringOf } from "../../core/reconfig/made-ring.ts";
import { errorCode, exchange, type RawAnswer, request } from "../raw-http.ts";

const PARTITIONS = 16;

/** Node 0 of a three-node ring, which also knows nodes 3 and 4. Every partition has `keys` keys. */
function adminOf(
  ring: Ring | undefined,
  { keys = 10, blockers = [] as readonly Blocker[], disk = true } = {},
): RingAdmin {
  const peers = [1, 2, 3, 4].map((n) => ({ id: nodeId(n), address: `10.0.0.${n}:7080`, zone: "" }));
  const summaries = Array.from({ length: PARTITIONS }, () => ({ root: new Uint8Array(16), keys }));
  return new RingAdmin({
    self: { id: nodeId(0), address: "10.0.0.0:7080", zone: "" },
    directory: { peers: () => peers },
    membership: {
      known: () => [],
      isMember: (id: string) => ring?.members.some((known) => known.id === id),
    },
    ring: { current: () => ring, hash: () => "ab" },
    blockers: () => blockers,
    store: {
      partitionRoots: () =>
        Promise.resolve(
          disk ? { status: "read", partitions: summaries } : { status: "failed", message: "disk" },
        ),
    },
    storage: () => ({ keys: PARTITIONS * keys, bytes: PARTITIONS * keys * 100 }),
    timers: { after: () => () => {} },
  } as unknown as RingAdminDeps);
}

const settled = ringOf({ members: membersOf(3), partitions: PARTITIONS });
const join = { type: "join", joining: [nodeId(3), nodeId(4)], leaving: [] } as const;

async function planned(admin: RingAdmin): Promise<RingPlan> {
  const outcome = await admin.plan(join);
  if ("kind" in outcome) throw new Error(outcome.message);
  return outcome;
}

describe("a plan on the admin port", () => {
  it("says who has how much before and after, which copies move, and about how many bytes", async () => {
    const plan = await planned(adminOf(settled));
    expect(plan).to.include({ epoch: settled.epoch, hash: "ab", type: "join" });
    const joined = plan.nodes.find(({ id }) => id === nodeId(3))!;
    expect(joined).to.include({ address: "10.0.0.3:7080" });
    expect([joined.owned.before, joined.copies.before]).to.deep.equal([0, 0]);
    const received = plan.transfers.filter(({ to }) => to === nodeId(3)).length;
    expect(received).to.equal(joined.copies.after);
    expect(joined.incomingBytes).to.equal(received * 10 * 100);
    expect(plan.bytesMoved).to.equal(plan.transfers.length * 10 * 100);
    expect(plan.transfers.every(({ from }) => from !== null)).to.equal(true);
  });

  it("has no bytes where the disk gives no answer, and moves nothing of an empty store", async () => {
    const blind = await planned(adminOf(settled, { disk: false }));
    expect([blind.bytesMoved, blind.nodes[0]!.incomingBytes]).to.deep.equal([null, null]);
    expect((await planned(adminOf(settled, { keys: 0 }))).bytesMoved).to.equal(0);
  });

  it("is refused without a ring, with a node that nobody has met, and as the ring refuses it", async () => {
    expect(await adminOf(undefined).plan(join)).to.include({ kind: "failed", code: "no_ring" });
    const stranger = await adminOf(settled).plan({ ...join, joining: [nodeId(9)] });
    expect(stranger).to.include({ kind: "failed", code: "not_joinable" });
    const leave = await adminOf(settled).plan({ type: "leave", joining: [], leaving: [nodeId(1)] });
    expect(leave).to.include({ kind: "failed", code: "too_few_members" });
  });
});

describe("the progress of a change on the admin port", () => {
  const { transfer, flipped } = changed(settled, {
    type: "join",
    joining: [member(3), member(4)],
    leaving: [],
  });

  it("is undefined without a change", () => {
    expect(adminOf(settled).progress()).to.equal(undefined);
    expect(adminOf(undefined).progress()).to.equal(undefined);
  });

  it("counts the copies that are complete and says what the next step waits for", () => {
    const blockers = [{ partition: 2, node: nodeId(3), has: 1, needs: 2 }];
    const progress = adminOf(transfer, { blockers }).progress()!;
    expect(progress).to.include({ phase: "transfer", type: "join", node: nodeId(3), epoch: transfer.epoch });
    expect(progress.joining).to.deep.equal([nodeId(3), nodeId(4)]);
    expect(progress.total - progress.moved).to.equal(1);
    expect(progress.waitingFor).to.include("partition 2").and.include("1 of 2");
    expect(adminOf(transfer).progress()!.waitingFor).to.equal("");
    const ending = adminOf(flipped, {
      blockers: [{ partition: 0, node: undefined, has: 1, needs: 2 }],
    }).progress()!;
    expect([ending.phase, ending.moved]).to.deep.equal(["flipped", ending.total]);
    expect(ending.waitingFor).to.include("take over");
  });
});

const A = "11111111-1111-4111-8111-111111111111";
const B = "22222222-2222-4222-8222-222222222222";
const SECRET = new Uint8Array(32).fill(9);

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
  readonly asked: unknown[] = [];
  change: ChangeResult = { kind: "decided", decided: { generation: 0, epoch: 5, hash: "ef" } };
  planned: RingPlan | AdminRefusal = PLAN;
  recovered: RecoveryAttempt = { kind: "recovered", decided: { generation: 1, epoch: 6, hash: "ff" } };
  current: RingChangeProgress | undefined;

  plan(change: PlannedChange): Promise<RingPlan | AdminRefusal> {
    this.asked.push(change);
    return Promise.resolve(this.planned);
  }
  submit(change: SubmittedChange): Promise<ChangeResult> {
    this.asked.push(change);
    return Promise.resolve(this.change);
  }
  cancel(changeId: string): Promise<ChangeResult> {
    this.asked.push(changeId);
    return Promise.resolve(this.change);
  }
  recover(recovery: SubmittedRecovery): Promise<RecoveryAttempt> {
    this.asked.push(recovery);
    return Promise.resolve(this.recovered);
  }
  configure(settings: SubmittedSettings): Promise<ChangeResult> {
    this.asked.push(settings);
    return Promise.resolve(this.change);
  }
  progress(): RingChangeProgress | undefined {
    return this.current;
  }
}

describe("ring changes on the admin port", () => {
  let changes = new ScriptedRing();
  const target = { host: "127.0.0.1", port: 0 };
  const server = createServer(defaultHttpLimits);
  const connections = new Connections(server, defaultHttpLimits, { connectionRefused: () => undefined });

  before(async () => {
    const app = createApp();
    const forward: Pick<RingAdmin, keyof RingAdmin> = {
      plan: (change) => changes.plan(change),
      submit: (change) => changes.submit(change),
      cancel: (id) => changes.cancel(id),
      recover: (recovery) => changes.recover(recovery),
      configure: (settings) => changes.configure(settings),
      progress: () => changes.progress(),
    };
    app.use(requireToken(() => [SECRET]));
    addRingChangeRoutes(app, { changes: forward, ring: () => RING });
    addBucketRoutes(app, { changes: forward, ring: () => RING });
    addFallbacks(app, () => {});
    server.on("request", app);
    target.port = (await listen(server, { host: "127.0.0.1", port: 0 })).port;
  });
  after(() => closeGracefully(new Listener(server, { allowHalfOpen: true }), connections, 200));
  beforeEach(() => (changes = new ScriptedRing()));

  const json = (answer: RawAnswer): unknown => JSON.parse(answer.body.toString("utf8"));
  const post = (path: string, body: unknown, token = true): Promise<RawAnswer> =>
    exchange(
      target,
      request(
        "POST",
        `/admin/v1/ring/${path}`,
        ["Content-Type: application/json", ...(token ? [`Authorization: Bearer ${adminToken(SECRET)}`] : [])],
        JSON.stringify(body),
      ),
    );

  it("passes a checked change on, with nothing where nothing is named, and answers the ring that was decided", async () => {
    const begun = await post("changes", { changeId: "c-1", epoch: 4, type: "join", joining: [A, B] });
    expect([begun.status, json(begun)]).to.deep.equal([
      200,
      { changeId: "c-1", generation: 0, epoch: 5, hash: "ef" },
    ]);
    const response = await post("plan", { type: "replace", joining: [A], leaving: [B] });
    expect([response.status, json(response)]).to.deep.equal([200, PLAN]);
    expect((await post("changes/cancel", { changeId: "c-1" })).status).to.equal(200);
    const recovered = await post("recover", { survivors: [A], generation: 0, epoch: 4 });
    expect(json(recovered)).to.deep.equal({ generation: 1, epoch: 6, hash: "ff" });
    expect(changes.asked).to.deep.equal([
      { changeId: "c-1", epoch: 4, type: "join", joining: [A, B], leaving: [] },
      { type: "replace", joining: [A], leaving: [B] },
      "c-1",
      { survivors: [A], generation: 0, epoch: 4 },
    ]);
  });

  it("lets nobody change or plan without the token, and anybody look", async () => {
    for (const path of ["plan", "changes", "changes/cancel", "recover"])
      expect((await post(path, {}, false)).status, path).to.equal(401);
    const look = await exchange(target, request("GET", "/admin/v1/ring/changes/current"));
    expect([look.status, json(look)]).to.deep.equal([200, {}]);
    expect(changes.asked).to.deep.equal([]);
    const wrong = await exchange(target, request("GET", "/admin/v1/ring/changes"));
    expect([wrong.status, wrong.headers.get("allow")]).to.deep.equal([405, "POST"]);
  });

  it("shows how far the change is", async () => {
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
      waitingFor: "6 copies",
    };
    const look = await exchange(target, request("GET", "/admin/v1/ring/changes/current"));
    expect(json(look)).to.deep.equal(changes.current);
  });

  it("answers 400 to what no ring could grant, 409 with the ring to what this one does not, 503 where nobody knows", async () => {
    const body = { changeId: "c-1", epoch: 4, type: "leave", leaving: [A] };
    const refusedAs = async (
      code: Extract<ChangeResult, { kind: "failed" }>["code"],
    ): Promise<RawAnswer> => {
      changes.change = { kind: "failed", code, message: "said" };
      return post("changes", body);
    };
    for (const code of ["nothing_to_change", "invalid_change_type", "replacement_count_mismatch", "duplicate_node"] as const) {
      const answer = await refusedAs(code);
      expect([answer.status, errorCode(answer)]).to.deep.equal([400, code]);
    }
    for (const code of [
      "stale_epoch",
      "overtaken",
      "change_in_progress",
      "too_few_members",
      "not_joinable",
    ] as const) {
      const answer = await refusedAs(code);
      expect([answer.status, errorCode(answer)]).to.deep.equal([409, code]);
      expect(json(answer)).to.have.property("ring").that.deep.equals(RING);
    }
    changes.change = { kind: "undecided", message: "nobody was asked", mayFollow: false };
    expect(json(await post("changes", body))).to.have.nested.property("error.maybeApplied", false);
    changes.change = { kind: "undecided", message: "no majority", mayFollow: true };
    const undecided = await post("changes", body);
    expect([undecided.status, errorCode(undecided)]).to.deep.equal([503, "undecided"]);
    expect(json(undecided)).to.have.nested.property("error.maybeApplied", true);
    changes.change = refuse("no_ring", "no ring");
    expect((await post("changes", body)).status).to.equal(503);
    changes.recovered = refuse("members_unreachable", "one is silent");
    const silent = await post("recover", { survivors: [A], generation: 0, epoch: 4 });
    expect([silent.status, errorCode(silent)]).to.deep.equal([503, "members_unreachable"]);
    expect(json(silent)).to.have.nested.property("error.maybeApplied", false);
  });

  const put = (body: unknown): Promise<RawAnswer> => {
    const headers = ["Content-Type: application/json", `Authorization: Bearer ${adminToken(SECRET)}`];
    return exchange(target, request("PUT", "/admin/v1/buckets", headers, JSON.stringify(body)));
  };

  it("shows and sets the whole list of bucket settings", async () => {
    const shown = await exchange(target, request("GET", "/admin/v1/buckets"));
    expect(json(shown)).to.deep.equal({ epoch: 7, buckets: [] });
    const list = { epoch: 7, buckets: [{ name: "sessions", ttlSeconds: 60, maxAgeSeconds: 600 }] };
    const set = await put(list);
    expect([set.status, json(set)]).to.deep.equal([200, { generation: 0, epoch: 5, hash: "ef" }]);
    expect((await put({ epoch: 7, buckets: [] })).status).to.equal(200);
    expect(changes.asked).to.deep.equal([list, { epoch: 7, buckets: [] }]);
    changes.change = refuse("change_in_progress", "said");
    const refused = await put(list);
    expect([refused.status, errorCode(refused)]).to.deep.equal([409, "change_in_progress"]);
    expect(json(refused)).to.have.property("ring").that.deep.equals(RING);
    changes.change = { kind: "undecided", message: "no majority", mayFollow: true };
    expect((await put(list)).status).to.equal(503);
    const open = await exchange(
      target,
      request("PUT", "/admin/v1/buckets", ["Content-Type: application/json"], JSON.stringify(list)),
    );
    expect(open.status).to.equal(401);
  });

  it("names what is wrong with a list of bucket settings", async () => {
    for (const [buckets, named] of [
      [[{ name: "a" }, { name: "b", ttlSecond: 60 }], /^buckets\[1\]: unknown field "ttlSecond"/],
      [
        [{ name: "b", ttlSeconds: 1.5 }],
        /^buckets\[0\]\.ttlSeconds must be integer\. It is: Default `ttl_s`/,
      ],
      [[{ name: "b", maxAgeSeconds: 9 }], /^buckets\[0\]\.maxAgeSeconds: requires ttlSeconds/],
      [{}, /^buckets must be array/],
    ] as const) {
      const answer = await put({ epoch: 7, buckets });
      expect([answer.status, errorCode(answer)]).to.deep.equal([400, "invalid_request"]);
      expect(json(answer)).to.have.nested.property("error.message").that.matches(named);
    }
    expect((await put({ buckets: [] })).status).to.equal(400);
    expect(changes.asked).to.deep.equal([]);
  });

  it("refuses a body that is not exactly right, before anybody is asked", async () => {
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
      ["recover", { survivors: [], generation: 0, epoch: 4 }],
      ["recover", { survivors: [A], generation: -1, epoch: 4 }],
      ["recover", { survivors: [A], epoch: 4 }],
    ];
    for (const [path, body] of bad) {
      const answer = await post(path, body);
      expect([answer.status, errorCode(answer)], JSON.stringify(body)).to.deep.equal([
        400,
        "invalid_request",
      ]);
    }
    expect(changes.asked).to.deep.equal([]);
  });
});

function idOf(n: number): string {
  return `00000000-0000-4000-8000-${String(n).padStart(12, "0")}`;
}

describe("bytes of a partition", () => {
  const summaries = (...keys: number[]): { root: Uint8Array; keys: number }[] =>
    keys.map((count) => ({ root: new Uint8Array(16), keys: count }));

  it("are its keys at their mean size; what is not kept here has as many as the mean", () => {
    expect(partitionBytes(summaries(4, 0, 8, 0), { keys: 12, bytes: 1_200 })).to.deep.equal([
      400, 600, 800, 600,
    ]);
  });

  it("are none of an empty store", () => {
    expect(partitionBytes(summaries(0, 0), { keys: 0, bytes: 40_960 })).to.deep.equal([0, 0]);
  });
});

describe("the body that forms a ring", () => {
  const ids = [1, 2, 3].map((n) => `00000000-0000-4000-8000-00000000000${n}`);

  it("is refused where it names fewer members than copies, also than the default", () => {
    expect(parseRingFormation({ clusterId: "c", members: ids })).to.include({ replicas: 3 });
    const expected = "2 members cannot keep 3 copies: name more members, or fewer replicas";
    for (const replicas of [{}, { replicas: 3 }])
      expect(() => parseRingFormation({ clusterId: "c", members: ids.slice(0, 2), ...replicas })).to.throw(
        expected,
      );
    expect(parseRingFormation({ clusterId: "c", members: ids.slice(0, 1), replicas: 1 })).to.include({
      replicas: 1,
    });
  });
});
