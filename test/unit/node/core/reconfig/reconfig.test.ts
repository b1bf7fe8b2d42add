import { expect } from "chai";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { ChangeResult, SubmittedChange } from "../../../../../node/core/reconfig/changes.ts";
import { departedOf } from "../../../../../node/core/ring/ring.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { ReconfigHarness } from "./reconfig-helpers.ts";

/** Bootstraps a ring from the first `members` of `count` nodes, and connects the other nodes to them. */
async function formedCluster(count: number, members = count): Promise<ReconfigHarness> {
  const cluster = new ReconfigHarness(count);
  await cluster.form(0, cluster.request(cluster.ids.slice(0, members).map((_, n) => n)));
  await cluster.meetAll();
  return cluster;
}

function change(
  cluster: ReconfigHarness,
  {
    join = [],
    leave = [],
    changeId = "c1",
    epoch = 1,
  }: { join?: number[]; leave?: number[]; changeId?: string; epoch?: number },
): SubmittedChange {
  const named = (ns: number[]): NodeId[] => ns.map((n) => cluster.ids[n]!);
  const type = join.length === 0 ? "leave" : leave.length === 0 ? "join" : "replace";
  return { changeId, epoch, type, joining: named(join), leaving: named(leave) };
}

const epochs = (cluster: ReconfigHarness): (number | undefined)[] =>
  cluster.ids.map((_, n) => (cluster.nodes[n]!.isUp ? cluster.keeper(n).current()?.epoch : undefined));
const codeOf = (outcome: ChangeResult): string => (outcome.kind === "failed" ? outcome.code : outcome.kind);

/** Waits for the promise and then for all resulting steps. */
async function settled<T>(cluster: ReconfigHarness, promise: Promise<T>): Promise<T> {
  const value = await cluster.run(promise);
  await cluster.drain();
  return value;
}

describe("ring changes", () => {
  describe("a change", () => {
    it("is begun with what the joining node says of itself, and it serves at once, with nothing lost", async () => {
      const cluster = await formedCluster(4, 3);
      const store = cluster.keeper(3).ringStore();
      expect(store).to.match(/^[0-9a-f]{16}$/);
      const outcome = await settled(cluster, cluster.ringChanges(1).submit(change(cluster, { join: [3] })));
      expect(outcome).to.deep.equal({
        kind: "decided",
        decided: { generation: 0, epoch: 2, hash: cluster.keeper(0).hash() },
      });
      expect(new Set(cluster.hashes()).size).to.equal(1);
      expect([cluster.keeper(3).standing(), cluster.keeper(3).ringStore()]).to.deep.equal(["joining", store]);
      expect(cluster.losses, "no sign of a lost ring").to.deep.equal([]);
    });

    it("is no second one when it is sent again, and cancelled it is over", async () => {
      const cluster = await formedCluster(4, 3);
      const join = change(cluster, { join: [3] });
      const first = await settled(cluster, cluster.ringChanges(0).submit(join));
      expect(await settled(cluster, cluster.ringChanges(2).submit(join))).to.deep.equal(first);
      expect(codeOf(await settled(cluster, cluster.ringChanges(1).cancel("other")))).to.equal("change_id_mismatch");
      expect(codeOf(await settled(cluster, cluster.ringChanges(1).cancel("c1")))).to.equal("decided");
      expect(epochs(cluster), "who is no member by it is told too").to.deep.equal([3, 3, 3, 3]);
      expect([cluster.keeper(3).standing(), cluster.keeper(3).isMember()]).to.deep.equal(["left", false]);
      expect(
        cluster.keeper(3).mayAcknowledge(),
        "nor does a write that it coordinates count its copy",
      ).to.equal(false);
      expect(codeOf(await settled(cluster, cluster.ringChanges(0).submit(join)))).to.equal("stale_epoch");
      expect(codeOf(await settled(cluster, cluster.ringChanges(1).cancel("c1")))).to.equal("no_change");
      const again = change(cluster, { join: [3], changeId: "c2", epoch: 3 });
      expect(codeOf(await settled(cluster, cluster.ringChanges(0).submit(again)))).to.equal("decided");
      expect(cluster.keeper(3).standing()).to.equal("joining");
    });

    it("of bucket settings reaches all members, and is no second one when it is sent again", async () => {
      const cluster = await formedCluster(4, 3);
      const buckets = [{ name: "sessions", ttlSeconds: 60 }];
      const configure = async (n: number, epoch: number, list = buckets): Promise<string> =>
        codeOf(await settled(cluster, cluster.ringChanges(n).configure({ epoch, buckets: list })));
      expect(await configure(0, 1)).to.equal("decided");
      expect([0, 1, 2].map((n) => cluster.keeper(n).current()?.buckets)).to.deep.equal([
        buckets,
        buckets,
        buckets,
      ]);
      expect(await configure(1, 1)).to.equal("decided");
      expect(await configure(1, 1, [])).to.equal("stale_epoch");
      expect(await configure(1, 3), "a node that is behind does not know").to.equal("stale_epoch");
      expect(await configure(3, 2, []), "a spare does not decide").to.equal("no_ring");
      expect(
        codeOf(
          await settled(cluster, cluster.ringChanges(0).submit(change(cluster, { join: [3], epoch: 2 }))),
        ),
      ).to.equal("decided");
      expect(await configure(1, 3, [])).to.equal("change_in_progress");
      expect(cluster.keeper(3).current()?.buckets, "who joins gets them too").to.deep.equal(buckets);
    });

    it("is refused where the ring is another one or busy, or a node cannot join", async () => {
      const cluster = await formedCluster(5, 3);
      const submit = async (asked: SubmittedChange): Promise<string> =>
        codeOf(await settled(cluster, cluster.ringChanges(0).submit(asked)));
      expect(await submit(change(cluster, { join: [3], epoch: 2 }))).to.equal("stale_epoch");
      expect(await submit(change(cluster, { leave: [1] }))).to.equal("too_few_members");
      cluster.crash(cluster.ids[3]!);
      expect(await submit(change(cluster, { join: [3] }))).to.equal("not_joinable");
      await cluster.restartAll();
      expect(await submit(change(cluster, { join: [3] }))).to.equal("decided");
      expect(await submit(change(cluster, { join: [4], changeId: "c2", epoch: 2 }))).to.equal(
        "change_in_progress",
      );
      expect(
        codeOf(await cluster.run(cluster.ringChanges(4).submit(change(cluster, { join: [4] })))),
      ).to.equal("no_ring");
    });

    it("takes in no node that has accepted a first ring which was never formed", async () => {
      const cluster = new ReconfigHarness(5);
      cluster.faults = ({ kind, node }) =>
        kind === "save" && node === cluster.ids[4] ? "crash_before" : undefined;
      await cluster.form(3, cluster.request([3, 4], "never"));
      cluster.faults = () => undefined;
      const accepted = cluster.ids[3]!;
      cluster.crash(accepted);
      await cluster.form(0, cluster.request([0, 1, 2]));
      await cluster.restartAll();
      await cluster.meetAll();
      const outcome = await settled(cluster, cluster.ringChanges(0).submit(change(cluster, { join: [3] })));
      expect(codeOf(outcome)).to.equal("not_joinable");
      expect(outcome).to.have.property("message").that.contains("remove its ring.json");
    });

    it("takes in no node with copies from before that no seal round asked it about", async () => {
      const cluster = await formedCluster(5, 4);
      const { ids } = cluster;
      const submit = async (asked: SubmittedChange): Promise<string> =>
        codeOf(await settled(cluster, cluster.ringChanges(0).submit(asked)));
      cluster.acceptStaleData.add(ids[4]!);
      const refused = await settled(cluster, cluster.ringChanges(0).submit(change(cluster, { join: [4] })));
      expect(codeOf(refused), "a spare on an old volume").to.equal("not_joinable");
      expect(refused, "which sets nothing aside by itself")
        .to.have.property("message")
        .that.contains("move data.db");
      cluster.acceptStaleData.clear();
      // Node 3 is removed while it is down, and then stays down past the timeout.
      const dead = ids[3]!;
      cluster.acceptStaleData.add(dead);
      cluster.crash(dead);
      expect(await submit(change(cluster, { leave: [3] }))).to.equal("decided");
      for (const kind of ["flip", "end"] as const)
        await settled(cluster, cluster.ringChanges(0).propose({ kind, changeId: "c1" }));
      await cluster.keepUp();
      expect(departedOf(cluster.keeper(0).current())).to.deep.equal([dead]);
      cluster.awayMs = defaultSettings.departedNodeTimeoutMs;
      await cluster.keepUp();
      expect(departedOf(cluster.keeper(0).current())).to.deep.equal([]);
      const { epoch } = cluster.keeper(0).current()!;
      await cluster.restartAll();
      const again = change(cluster, { join: [3], changeId: "c2", epoch });
      expect(await submit(again), "it serves the ring of before").to.equal("not_joinable");
      await cluster.meetAll();
      expect(await submit(again), "it has copies").to.equal("not_joinable");
      cluster.acceptStaleData.delete(dead);
      expect(await submit(again)).to.equal("decided");
    });

    it("takes back a node that has just left, with what it keeps", async () => {
      const cluster = await formedCluster(4);
      const submit = async (asked: SubmittedChange): Promise<string> =>
        codeOf(await settled(cluster, cluster.ringChanges(0).submit(asked)));
      cluster.acceptStaleData.add(cluster.ids[3]!);
      expect(await submit(change(cluster, { leave: [3] }))).to.equal("decided");
      for (const kind of ["flip", "end"] as const)
        await settled(cluster, cluster.ringChanges(0).propose({ kind, changeId: "c1" }));
      await cluster.meetAll();
      await cluster.keepUp();
      const { epoch } = cluster.keeper(0).current()!;
      expect(await submit(change(cluster, { join: [3], changeId: "c2", epoch }))).to.equal("decided");
      expect(departedOf(cluster.keeper(0).current())).to.deep.equal([]);
    });

    it("is one of two that are asked for at once; the other is told so", async () => {
      const cluster = await formedCluster(5, 3);
      const outcomes = await cluster.run(
        Promise.all([
          cluster.ringChanges(0).submit(change(cluster, { join: [3], changeId: "one" })),
          cluster.ringChanges(2).submit(change(cluster, { join: [4], changeId: "two" })),
        ]),
      );
      await cluster.drain();
      expect(outcomes.map(codeOf).sort()).to.deep.equal(["decided", "overtaken"]);
      await cluster.meetAll();
      const won = codeOf(outcomes[0]) === "decided" ? "one" : "two";
      for (const n of [0, 1, 2]) expect(cluster.keeper(n).current()!.change!.changeId).to.equal(won);
    });

    it("is not decided on the smaller side of a netsplit, and on the greater one it is", async () => {
      const cluster = await formedCluster(5, 3);
      const [a, , c, , e] = cluster.ids;
      const isCut = (id: NodeId | undefined): boolean => id === c || id === e;
      cluster.faults = ({ kind, node, to }) =>
        kind === "message" && isCut(node) !== isCut(to) ? "lose_question" : undefined;
      const [small, great] = await cluster.run(
        Promise.all([
          cluster.ringChanges(2).submit(change(cluster, { join: [4], changeId: "small" })),
          cluster.ringChanges(0).submit(change(cluster, { join: [3], changeId: "great" })),
        ]),
      );
      expect(small, "nobody was asked to vote for it").to.include({ kind: "undecided", mayFollow: false });
      expect(codeOf(great)).to.equal("decided");
      expect(cluster.keeper(2).current()!.epoch).to.equal(1);
      cluster.faults = () => undefined;
      await cluster.meetAll();
      expect(cluster.hashes()[2]).to.equal(cluster.hashes()[cluster.ids.indexOf(a!)]);
    });

    it("is decided by the rest where the proposer dies at any step, and is never two", async function () {
      const seen = new Set<string>();
      for (let fatal = 0; ; fatal++) {
        const cluster = await formedCluster(5, 3);
        const from = cluster.steps;
        const fault = fatal % 2 === 0 ? "crash_before" : "crash_after";
        let isOver = false;
        cluster.faults = ({ number, kind, node }) => {
          if (number !== from + (fatal >> 1) || node !== cluster.ids[0]) return undefined;
          if (kind === "save") return fault;
          cluster.crash(node);
          return "lose_question";
        };
        void cluster
          .ringChanges(0)
          .submit(change(cluster, { join: [3], changeId: "first" }))
          .then(() => (isOver = true));
        await cluster.drain();
        cluster.faults = () => undefined;
        await cluster.restartAll();
        await cluster.meetAll();
        const other = change(cluster, { join: [4], changeId: "second" });
        const outcome = codeOf(await settled(cluster, cluster.ringChanges(1).submit(other)));
        await cluster.meetAll();
        const decided = cluster.keeper(1).current()!;
        expect(outcome, `step ${fatal}`).to.be.oneOf(["decided", "overtaken", "change_in_progress"]);
        expect(decided.epoch).to.equal(2);
        expect(new Set([0, 1, 2].map((n) => cluster.hashes()[n])).size).to.equal(1);
        expect(cluster.conflicts).to.deep.equal([]);
        seen.add(decided.change!.changeId);
        if (isOver && cluster.steps > 0 && fatal > 60) break;
      }
      expect([...seen].sort()).to.deep.equal(["first", "second"]);
    });
  });

  describe("a lost ring store", () => {
    it("neither votes nor proposes until the others have admitted the new one", async () => {
      const cluster = await formedCluster(3);
      await cluster.loseDisk(2);
      await cluster.meetAll();
      expect(cluster.losses).to.deep.equal([cluster.ids[2]]);
      expect(cluster.keeper(2).current()!.epoch).to.equal(1);
      expect(cluster.keeper(2).mayAcknowledge()).to.equal(false);
      expect(
        await cluster.run(cluster.ringChanges(2).propose({ kind: "cancel", changeId: "x" })),
      ).to.have.property("kind", "failed");
      const ringStore = cluster.keeper(2).ringStore()!;
      const admit = { kind: "admit", node: cluster.ids[2]!, ringStore } as const;
      expect(
        await cluster.run(cluster.ringChanges(2).propose(admit)),
        "it may have used its ballots",
      ).to.include({
        kind: "unable",
      });
      cluster.crash(cluster.ids[1]!);
      expect(await cluster.run(cluster.ringChanges(0).propose(admit)), "it has no vote").to.include({
        kind: "undecided",
      });
      await cluster.restartAll();
      await cluster.keepUp();
      await cluster.meetAll();
      expect(epochs(cluster)).to.deep.equal([2, 2, 2]);
      expect(cluster.keeper(2).mayAcknowledge()).to.equal(true);
      cluster.crash(cluster.ids[1]!);
      expect(await settled(cluster, cluster.ringChanges(2).propose(admit)), "listed").to.include({
        code: "nothing_to_admit",
      });
    });
  });

  describe("a spare", () => {
    it("keeps its ring store over a restart, and is listed with it", async () => {
      const cluster = await formedCluster(4, 3);
      const store = cluster.keeper(3).ringStore();
      cluster.crash(cluster.ids[3]!);
      await cluster.restartAll();
      expect([cluster.keeper(3).ringStore(), cluster.keeper(3).standing()]).to.deep.equal([store, "none"]);
      cluster.faults = ({ to }) => (to === cluster.ids[3] ? "lose_question" : undefined);
      await settled(cluster, cluster.ringChanges(0).submit(change(cluster, { join: [3] })));
      cluster.crash(cluster.ids[3]!);
      cluster.faults = () => undefined;
      await cluster.restartAll();
      await cluster.meetAll();
      expect(cluster.keeper(3).standing()).to.equal("joining");
      expect(cluster.losses).to.deep.equal([]);
    });

    it("that loses it after it was made a member has lost a ring", async () => {
      const cluster = await formedCluster(4, 3);
      await settled(cluster, cluster.ringChanges(0).submit(change(cluster, { join: [3] })));
      await cluster.loseDisk(3);
      await cluster.meetAll();
      expect(cluster.losses).to.deep.equal([cluster.ids[3]]);
    });

    it("that drew one beside a ring of before it was a member has lost a ring all the same", async () => {
      const cluster = await formedCluster(4, 3);
      cluster.faults = ({ node, to }) =>
        node === cluster.ids[2] || to === cluster.ids[2] ? "lose_question" : undefined;
      await settled(cluster, cluster.ringChanges(0).submit(change(cluster, { join: [3] })));
      const listed = cluster.keeper(3).ringStore();
      await cluster.loseDisk(3);
      cluster.faults = () => undefined;
      cluster.meet(3, cluster.ids[2]!);
      await cluster.drain();
      expect(cluster.keeper(2).current()!.epoch, "who is behind").to.equal(1);
      expect(cluster.keeper(3).ringStore())
        .to.match(/^[0-9a-f]{16}$/)
        .and.not.equal(listed);
      cluster.meet(3, cluster.ids[0]!);
      await cluster.drain();
      expect(cluster.keeper(3).standing()).to.equal("joining");
      expect(cluster.losses).to.deep.equal([cluster.ids[3]]);
    });
  });
});
