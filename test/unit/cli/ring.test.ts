import { expect } from "chai";
import {
  startPlannedChange,
  cancelChange,
  MonotonicProgress,
  latestRing,
  resolveNode,
  watchChange,
} from "../../../cli/ring.ts";
import type { AdminClient } from "../../../client/admin.ts";
import { DynamoError } from "../../../client/errors.ts";
import type { AdminMember, AdminRing } from "../../../common/api/admin.ts";
import type { RingChangeProgress, RingPlan } from "../../../common/api/ring.ts";

describe("MonotonicProgress", () => {
  const report = (overrides: Partial<RingChangeProgress>): RingChangeProgress => ({
    changeId: "join-1",
    type: "join",
    phase: "transfer",
    epoch: 3,
    node: "",
    joining: [],
    leaving: [],
    moved: 0,
    total: 100,
    nodes: [],
    waitingFor: "",
    ...overrides,
  });

  it("never goes backward, whichever node responds", () => {
    const farthest = new MonotonicProgress();
    const displayed = [
      report({ moved: 50 }),
      report({ moved: 30 }),
      report({ moved: 10 }),
      report({ moved: 60 }),
      report({ phase: "cutover", moved: 100 }),
      report({ moved: 90 }),
    ].map((each) => {
      const { phase, moved } = farthest.update(each);
      return `${phase} ${moved}`;
    });
    const transfer = ["transfer 50", "transfer 50", "transfer 50", "transfer 60"];
    expect(displayed).to.deep.equal([...transfer, "cutover 100", "cutover 100"]);
  });

  it("starts over for a different change", () => {
    const farthest = new MonotonicProgress();
    farthest.update(report({ moved: 50 }));
    expect(farthest.update(report({ changeId: "leave-2", moved: 1 })).moved).to.equal(1);
  });
});

describe("resolveNode", () => {
  const member = (id: string, name: string, host: string): AdminMember =>
    ({ id, name, address: `${host}:7080`, clientAddress: `${host}:8080`, state: "active" }) as AdminMember;
  const members = [
    member("1111aaaa-0000-4000-8000-000000000001", "demo-1", "10.0.0.1"),
    member("1111bbbb-0000-4000-8000-000000000002", "demo-10", "10.0.0.2"),
    member("2222cccc-0000-4000-8000-000000000003", "localhost", "10.0.0.3"),
    member("2222dddd-0000-4000-8000-000000000004", "localhost", "10.0.0.4"),
  ];
  const resolveId = (name: string): string => resolveNode(members, name).id.slice(0, 8);

  it("finds a node by name, ID, ID prefix or either address", () => {
    expect(resolveId("demo-1")).to.equal("1111aaaa");
    expect(resolveId("1111aaaa-0000-4000-8000-000000000001")).to.equal("1111aaaa");
    expect(resolveId("1111BB")).to.equal("1111bbbb");
    expect(resolveId("10.0.0.1:8080")).to.equal("1111aaaa");
    expect(resolveId("10.0.0.2:7080")).to.equal("1111bbbb");
  });

  it("requires the ID suffix if two nodes have the same name", () => {
    expect(() => resolveId("localhost")).to.throw(
      /matches several nodes[\s\S]*localhost~2222c[\s\S]*localhost~2222d/,
    );
    expect(resolveId("localhost~2222d")).to.equal("2222dddd");
  });

  it("rejects an unknown or ambiguous reference and lists the candidates", () => {
    expect(() => resolveId("1111")).to.throw(/matches several nodes[\s\S]*1111aaaa[\s\S]*1111bbbb/);
    expect(() => resolveId("222")).to.throw(/unknown node 222/);
    expect(() => resolveId("demo")).to.throw(/unknown node demo[\s\S]*2222cccc/);
  });
});

/**
 * Stubs for admin clients. In these tests the first ones tried are partitioned, unresponsive or have no ring
 * store.
 */
type Stubs = Partial<Record<keyof AdminClient, () => unknown>>;

function admin(stubs: Stubs): AdminClient {
  const calls = Object.entries(stubs).map(([name, stub]) => [name, async () => stub()]);
  return Object.fromEntries(calls) as AdminClient;
}

function timeOut(): never {
  throw new DynamoError("timed out", { code: "timeout", retriable: true });
}

function rejectWith(status: number, code: string): () => never {
  return () => {
    throw new DynamoError(`scripted ${code}`, { code, status, retriable: status === 503 });
  };
}

function ringOf(epoch: number, overrides: Partial<AdminRing> = {}): AdminRing {
  const members = ["a", "b", "c"].map((id) => ({ id, name: id, zone: "", state: "active" as const }));
  return { generation: 0, epoch, hash: `hash ${epoch}`, members, change: null, ...overrides } as AdminRing;
}

const joining = ringOf(6, {
  members: [...ringOf(6).members, { id: "j", name: "j", zone: "", state: "joining" }],
  change: { changeId: "c1", type: "join", phase: "transfer" },
});
const joined = ringOf(8, {
  members: [...ringOf(8).members, { id: "j", name: "j", zone: "", state: "active" }],
});
const plan = { type: "join", generation: 0, epoch: 5, joining: ["j"], leaving: [] } as unknown as RingPlan;
const started = { changeId: "c1", generation: 0, epoch: 6, hash: "hash 6" };

/**
 * The first admin's response to the cancel is lost, and the second then finds no change. Both report `before`
 * until the cancel and `after` from then on.
 */
function loseCancelResponse(before: AdminRing, after: AdminRing): readonly AdminClient[] {
  let isLost = false;
  const ring = (): AdminRing => (isLost ? after : before);
  const cancelRingChange = (): never => {
    isLost = true;
    return timeOut();
  };
  return [admin({ cancelRingChange, ring }), admin({ cancelRingChange: rejectWith(409, "no_change"), ring })];
}

async function codeOf(promise: Promise<unknown>): Promise<string> {
  return promise.then(
    () => "no error",
    (error: unknown) => (error as DynamoError).code,
  );
}

describe("starting, watching and canceling a ring change", () => {
  it("starts the change on another member if the first cannot reach consensus", async () => {
    const admins = [
      admin({ beginRingChange: rejectWith(503, "consensus_timeout") }),
      admin({ beginRingChange: () => started }),
    ];
    expect(await startPlannedChange(admins, plan, "c1")).to.deep.equal(started);
  });

  it("treats the change as started if the ring shows it after the first node timed out", async () => {
    const admins = [
      admin({ beginRingChange: timeOut, ring: timeOut }),
      admin({ beginRingChange: rejectWith(409, "stale_epoch"), ring: () => joined }),
    ];
    expect(await startPlannedChange(admins, plan, "c1")).to.deep.include({ changeId: "c1", epoch: 8 });
  });

  it("fails if another change came first, or if no earlier attempt can have succeeded", async () => {
    const rejecting = { beginRingChange: rejectWith(409, "stale_epoch") };
    const preempted = [
      admin({ beginRingChange: timeOut, ring: timeOut }),
      admin({ ...rejecting, ring: () => ringOf(6) }),
    ];
    expect(await codeOf(startPlannedChange(preempted, plan, "c1"))).to.equal("stale_epoch");
    const immediate = [admin({ ...rejecting, ring: () => joined })];
    expect(await codeOf(startPlannedChange(immediate, plan, "c1"))).to.equal("stale_epoch");
  });

  it("watches the latest ring rather than the first one returned", async () => {
    const behind = admin({
      ring: () => joining,
      ringChangeProgress: () => ({ changeId: "c1", phase: "transfer" }),
    });
    const displayed: unknown[] = [];
    const end = await watchChange([behind, admin({ ring: () => joined })], {
      changeId: "c1",
      joining: ["j"],
      leaving: [],
      epoch: 6,
      onProgress: (progress) => displayed.push(progress),
      onError: (message) => displayed.push(message),
    });
    expect([end.kind, end.ring.epoch, displayed]).to.deep.equal(["done", 8, []]);
  });

  it("treats the change as canceled if the ring shows it after the response was lost", async () => {
    const canceled = await cancelChange(loseCancelResponse(joining, ringOf(7)), "c1");
    expect(canceled).to.deep.include({ changeId: "c1", epoch: 7 });
  });

  it("keeps retrying a cancel if the responding node does not know of the change yet", async () => {
    let attempts = 0;
    const unresponsive = (): never => {
      attempts++;
      return timeOut();
    };
    const first = admin({
      cancelRingChange: unresponsive,
      ring: () => (attempts === 0 ? joining : timeOut()),
    });
    const second = admin({
      cancelRingChange: rejectWith(409, "no_change"),
      ring: () => (attempts < 3 ? ringOf(5) : ringOf(7)),
    });
    expect(await cancelChange([first, second], "c1")).to.deep.include({ epoch: 7 });
    expect(attempts).to.equal(3);
  });

  it("cancels the change even though lagging nodes do not know of it", async () => {
    const behind = admin({ cancelRingChange: rejectWith(409, "no_change"), ring: () => ringOf(5) });
    const done = { ...started, epoch: 7 };
    const upToDate = admin({ cancelRingChange: () => done, ring: () => joining });
    expect(await cancelChange([behind, upToDate], "c1")).to.deep.equal(done);
    let attempts = 0;
    const slow = (): typeof done => (++attempts === 1 ? rejectWith(503, "consensus_timeout")() : done);
    expect(
      await cancelChange([behind, admin({ cancelRingChange: slow, ring: () => joining })], "c1"),
    ).to.deep.equal(done);
    expect(attempts).to.equal(2);
  });

  it("fails to cancel if the change completed instead, or none was in progress", async () => {
    expect(await codeOf(cancelChange(loseCancelResponse(joining, joined), "c1"))).to.equal("no_change");
    const idle = [admin({ cancelRingChange: rejectWith(409, "no_change"), ring: () => ringOf(7) })];
    expect(await codeOf(cancelChange(idle, "c1"))).to.equal("no_change");
  });
});

describe("latestRing", () => {
  it("picks the highest generation, then epoch, ignoring unresponsive nodes and those without a ring", async () => {
    const admins = [
      admin({ ring: timeOut }),
      admin({ ring: () => ringOf(9) }),
      admin({ ring: () => ringOf(2, { generation: 1 }) }),
      admin({ ring: rejectWith(409, "no_ring") }),
    ];
    expect((await latestRing(admins, 1_000)).ring).to.include({ generation: 1, epoch: 2 });
  });

  it("stops waiting for slow nodes once one has responded, but always waits for the first response", async () => {
    const later = admin({ ring: () => new Promise((resolve) => setTimeout(resolve, 30, ringOf(3))) });
    const never = admin({ ring: () => new Promise(() => undefined) });
    expect((await latestRing([never, admin({ ring: () => ringOf(2) })], 5)).ring.epoch).to.equal(2);
    expect((await latestRing([never, later], 5)).ring.epoch).to.equal(3);
  });

  it("rejects with the retriable error if no node returns a ring", async () => {
    const admins = [admin({ ring: timeOut }), admin({ ring: rejectWith(409, "no_ring") })];
    expect(await codeOf(latestRing(admins, 1_000))).to.equal("timeout");
    expect(await codeOf(latestRing([], 1_000))).to.equal("invalid_argument");
  });
});
