import { expect } from "chai";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { ChangeResult, SubmittedChange } from "../../../../../node/core/reconfig/changes.ts";
import { departedOf } from "../../../../../node/core/ring/ring.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { ReconfigHarness } from "./reconfig-helpers.ts";

/** Bootstraps a ring from the first `members` of `count` nodes, and connects the other nodes to them. */
async function bootstrapCluster(count: number, members = count): Promise<ReconfigHarness> {
  const cluster = new ReconfigHarness(count);
  await cluster.bootstrap(0, cluster.request(cluster.ids.slice(0, members).map((_, n) => n)));
  await cluster.syncAllRings();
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
  const toIds = (ns: number[]): NodeId[] => ns.map((n) => cluster.ids[n]!);
  const type = join.length === 0 ? "leave" : leave.length === 0 ? "join" : "replace";
  return { changeId, epoch, type, joining: toIds(join), leaving: toIds(leave) };
}

const epochs = (cluster: ReconfigHarness): (number | undefined)[] =>
  cluster.ids.map((_, n) => (cluster.nodes[n]!.isUp ? cluster.ringManager(n).current()?.epoch : undefined));
const codeOf = (result: ChangeResult): string => (result.kind === "failed" ? result.code : result.kind);

/** Waits for the promise and then for all resulting steps. */
async function runAndDrain<T>(cluster: ReconfigHarness, promise: Promise<T>): Promise<T> {
  const value = await cluster.run(promise);
  await cluster.drain();
  return value;
}

describe("ring changes", () => {
  describe("a change", () => {
    it("begins with the ring store that the joining node reports, which activates the ring at once without detecting a loss", async () => {
      const cluster = await bootstrapCluster(4, 3);
      const store = cluster.ringManager(3).ringStore();
      expect(store).to.match(/^[0-9a-f]{16}$/);
      const result = await runAndDrain(
        cluster,
        cluster.ringChanges(1).submit(change(cluster, { join: [3] })),
      );
      expect(result).to.deep.equal({
        kind: "decided",
        decided: { generation: 0, epoch: 2, hash: cluster.ringManager(0).hash() },
      });
      expect(new Set(cluster.hashes()).size).to.equal(1);
      expect([cluster.ringManager(3).membershipState(), cluster.ringManager(3).ringStore()]).to.deep.equal([
        "joining",
        store,
      ]);
      expect(cluster.losses, "no loss is detected").to.deep.equal([]);
    });

    it("is idempotent, and cannot be resubmitted once it is canceled", async () => {
      const cluster = await bootstrapCluster(4, 3);
      const join = change(cluster, { join: [3] });
      const first = await runAndDrain(cluster, cluster.ringChanges(0).submit(join));
      expect(await runAndDrain(cluster, cluster.ringChanges(2).submit(join))).to.deep.equal(first);
      expect(codeOf(await runAndDrain(cluster, cluster.ringChanges(1).cancel("other")))).to.equal(
        "change_id_mismatch",
      );
      expect(codeOf(await runAndDrain(cluster, cluster.ringChanges(1).cancel("c1")))).to.equal("decided");
      expect(epochs(cluster), "the former joining node is notified too").to.deep.equal([3, 3, 3, 3]);
      expect([cluster.ringManager(3).membershipState(), cluster.ringManager(3).isMember()]).to.deep.equal([
        "left",
        false,
      ]);
      expect(
        cluster.ringManager(3).mayAcknowledge(),
        "its local write does not count when it coordinates",
      ).to.equal(false);
      expect(codeOf(await runAndDrain(cluster, cluster.ringChanges(0).submit(join)))).to.equal("stale_epoch");
      expect(codeOf(await runAndDrain(cluster, cluster.ringChanges(1).cancel("c1")))).to.equal("no_change");
      const again = change(cluster, { join: [3], changeId: "c2", epoch: 3 });
      expect(codeOf(await runAndDrain(cluster, cluster.ringChanges(0).submit(again)))).to.equal("decided");
      expect(cluster.ringManager(3).membershipState()).to.equal("joining");
    });

    it("of bucket settings reaches all members and is idempotent", async () => {
      const cluster = await bootstrapCluster(4, 3);
      const buckets = [{ name: "sessions", ttlSeconds: 60 }];
      const configure = async (n: number, epoch: number, list = buckets): Promise<string> =>
        codeOf(await runAndDrain(cluster, cluster.ringChanges(n).configure({ epoch, buckets: list })));
      expect(await configure(0, 1)).to.equal("decided");
      expect([0, 1, 2].map((n) => cluster.ringManager(n).current()?.buckets)).to.deep.equal([
        buckets,
        buckets,
        buckets,
      ]);
      expect(await configure(1, 1)).to.equal("decided");
      expect(await configure(1, 1, [])).to.equal("stale_epoch");
      expect(await configure(1, 3), "the node has not seen that epoch").to.equal("stale_epoch");
      expect(await configure(3, 2, []), "an unjoined node cannot propose").to.equal("no_ring");
      expect(
        codeOf(
          await runAndDrain(cluster, cluster.ringChanges(0).submit(change(cluster, { join: [3], epoch: 2 }))),
        ),
      ).to.equal("decided");
      expect(await configure(1, 3, [])).to.equal("change_in_progress");
      expect(cluster.ringManager(3).current()?.buckets, "the joining node receives them too").to.deep.equal(
        buckets,
      );
    });

    it("is rejected if the epoch is wrong, another change is in progress, or a node cannot join", async () => {
      const cluster = await bootstrapCluster(5, 3);
      const submit = async (request: SubmittedChange): Promise<string> =>
        codeOf(await runAndDrain(cluster, cluster.ringChanges(0).submit(request)));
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

    it("rejects a joining node that has accepted an unfinished bootstrap", async () => {
      const cluster = new ReconfigHarness(5);
      cluster.faults = ({ kind, node }) =>
        kind === "save" && node === cluster.ids[4] ? "crash_before" : undefined;
      await cluster.bootstrap(3, cluster.request([3, 4], "never"));
      cluster.faults = () => undefined;
      const accepted = cluster.ids[3]!;
      cluster.crash(accepted);
      await cluster.bootstrap(0, cluster.request([0, 1, 2]));
      await cluster.restartAll();
      await cluster.syncAllRings();
      const result = await runAndDrain(
        cluster,
        cluster.ringChanges(0).submit(change(cluster, { join: [3] })),
      );
      expect(codeOf(result)).to.equal("not_joinable");
      expect(result).to.have.property("message").that.contains("remove its ring.json");
    });

    it("rejects a joining node with old data that tombstone GC has not checked", async () => {
      const cluster = await bootstrapCluster(5, 4);
      const { ids } = cluster;
      const submit = async (request: SubmittedChange): Promise<string> =>
        codeOf(await runAndDrain(cluster, cluster.ringChanges(0).submit(request)));
      cluster.nonMembersWithData.add(ids[4]!);
      const rejection = await runAndDrain(
        cluster,
        cluster.ringChanges(0).submit(change(cluster, { join: [4] })),
      );
      expect(codeOf(rejection), "an unjoined node on an old volume").to.equal("not_joinable");
      expect(rejection, "it does not quarantine its data automatically")
        .to.have.property("message")
        .that.contains("move data.db");
      cluster.nonMembersWithData.clear();
      // Node 3 is removed while it is down, and then stays down past the timeout.
      const dead = ids[3]!;
      cluster.nonMembersWithData.add(dead);
      cluster.crash(dead);
      expect(await submit(change(cluster, { leave: [3] }))).to.equal("decided");
      for (const kind of ["cutover", "end"] as const)
        await runAndDrain(cluster, cluster.ringChanges(0).propose({ kind, changeId: "c1" }));
      await cluster.runAutoReconfig();
      expect(departedOf(cluster.ringManager(0).current())).to.deep.equal([dead]);
      cluster.downMs = defaultSettings.departedNodeTimeoutMs;
      await cluster.runAutoReconfig();
      expect(departedOf(cluster.ringManager(0).current())).to.deep.equal([]);
      const { epoch } = cluster.ringManager(0).current()!;
      await cluster.restartAll();
      const again = change(cluster, { join: [3], changeId: "c2", epoch });
      expect(await submit(again), "it still has the old ring").to.equal("not_joinable");
      await cluster.syncAllRings();
      expect(await submit(again), "it still has data").to.equal("not_joinable");
      cluster.nonMembersWithData.delete(dead);
      expect(await submit(again)).to.equal("decided");
    });

    it("lets a node that has just left rejoin with its data", async () => {
      const cluster = await bootstrapCluster(4);
      const submit = async (request: SubmittedChange): Promise<string> =>
        codeOf(await runAndDrain(cluster, cluster.ringChanges(0).submit(request)));
      cluster.nonMembersWithData.add(cluster.ids[3]!);
      expect(await submit(change(cluster, { leave: [3] }))).to.equal("decided");
      for (const kind of ["cutover", "end"] as const)
        await runAndDrain(cluster, cluster.ringChanges(0).propose({ kind, changeId: "c1" }));
      await cluster.syncAllRings();
      await cluster.runAutoReconfig();
      const { epoch } = cluster.ringManager(0).current()!;
      expect(await submit(change(cluster, { join: [3], changeId: "c2", epoch }))).to.equal("decided");
      expect(departedOf(cluster.ringManager(0).current())).to.deep.equal([]);
    });

    it("wins against a concurrent one, which fails with a conflict", async () => {
      const cluster = await bootstrapCluster(5, 3);
      const results = await cluster.run(
        Promise.all([
          cluster.ringChanges(0).submit(change(cluster, { join: [3], changeId: "one" })),
          cluster.ringChanges(2).submit(change(cluster, { join: [4], changeId: "two" })),
        ]),
      );
      await cluster.drain();
      expect(results.map(codeOf).sort()).to.deep.equal(["concurrent_change", "decided"]);
      await cluster.syncAllRings();
      const winner = codeOf(results[0]) === "decided" ? "one" : "two";
      for (const n of [0, 1, 2]) expect(cluster.ringManager(n).current()!.change!.changeId).to.equal(winner);
    });

    it("is decided only on the majority side of a network partition", async () => {
      const cluster = await bootstrapCluster(5, 3);
      const [a, , c, , e] = cluster.ids;
      const isMinority = (id: NodeId | undefined): boolean => id === c || id === e;
      cluster.faults = ({ kind, node, to }) =>
        kind === "message" && isMinority(node) !== isMinority(to) ? "drop_request" : undefined;
      const [minority, majority] = await cluster.run(
        Promise.all([
          cluster.ringChanges(2).submit(change(cluster, { join: [4], changeId: "small" })),
          cluster.ringChanges(0).submit(change(cluster, { join: [3], changeId: "great" })),
        ]),
      );
      expect(minority, "no accept was sent").to.include({ code: "consensus_timeout", maybeApplied: false });
      expect(codeOf(majority)).to.equal("decided");
      expect(cluster.ringManager(2).current()!.epoch).to.equal(1);
      cluster.faults = () => undefined;
      await cluster.syncAllRings();
      expect(cluster.hashes()[2]).to.equal(cluster.hashes()[cluster.ids.indexOf(a!)]);
    });

    it("is decided at most once if the proposer crashes at any step", async function () {
      const seen = new Set<string>();
      for (let crashPoint = 0; ; crashPoint++) {
        const cluster = await bootstrapCluster(5, 3);
        const from = cluster.steps;
        const fault = crashPoint % 2 === 0 ? "crash_before" : "crash_after";
        let isDone = false;
        cluster.faults = ({ number, kind, node }) => {
          if (number !== from + (crashPoint >> 1) || node !== cluster.ids[0]) return undefined;
          if (kind === "save") return fault;
          cluster.crash(node);
          return "drop_request";
        };
        void cluster
          .ringChanges(0)
          .submit(change(cluster, { join: [3], changeId: "first" }))
          .then(() => (isDone = true));
        await cluster.drain();
        cluster.faults = () => undefined;
        await cluster.restartAll();
        await cluster.syncAllRings();
        const other = change(cluster, { join: [4], changeId: "second" });
        const result = codeOf(await runAndDrain(cluster, cluster.ringChanges(1).submit(other)));
        await cluster.syncAllRings();
        const decided = cluster.ringManager(1).current()!;
        expect(result, `step ${crashPoint}`).to.be.oneOf([
          "decided",
          "concurrent_change",
          "change_in_progress",
        ]);
        expect(decided.epoch).to.equal(2);
        expect(new Set([0, 1, 2].map((n) => cluster.hashes()[n])).size).to.equal(1);
        expect(cluster.conflicts).to.deep.equal([]);
        seen.add(decided.change!.changeId);
        if (isDone && cluster.steps > 0 && crashPoint > 60) break;
      }
      expect([...seen].sort()).to.deep.equal(["first", "second"]);
    });
  });

  describe("a node that lost its ring store", () => {
    it("neither votes nor proposes until the other members have admitted the new store", async () => {
      const cluster = await bootstrapCluster(3);
      await cluster.loseDisk(2);
      await cluster.syncAllRings();
      expect(cluster.losses).to.deep.equal([cluster.ids[2]]);
      expect(cluster.ringManager(2).current()!.epoch).to.equal(1);
      expect(cluster.ringManager(2).mayAcknowledge()).to.equal(false);
      expect(
        await cluster.run(cluster.ringChanges(2).propose({ kind: "cancel", changeId: "x" })),
      ).to.have.property("kind", "failed");
      const ringStore = cluster.ringManager(2).ringStore()!;
      const admit = { kind: "admit", node: cluster.ids[2]!, ringStore } as const;
      expect(await cluster.run(cluster.ringChanges(2).propose(admit)), "it might reuse a ballot").to.include({
        kind: "ineligible",
      });
      cluster.crash(cluster.ids[1]!);
      expect(await cluster.run(cluster.ringChanges(0).propose(admit)), "it cannot vote").to.include({
        kind: "consensus_timeout",
      });
      await cluster.restartAll();
      await cluster.runAutoReconfig();
      await cluster.syncAllRings();
      expect(epochs(cluster)).to.deep.equal([2, 2, 2]);
      expect(cluster.ringManager(2).mayAcknowledge()).to.equal(true);
      cluster.crash(cluster.ids[1]!);
      expect(await runAndDrain(cluster, cluster.ringChanges(2).propose(admit)), "listed").to.include({
        code: "nothing_to_admit",
      });
    });
  });

  describe("an unjoined node", () => {
    it("keeps its ring store across a restart, and joins with it", async () => {
      const cluster = await bootstrapCluster(4, 3);
      const store = cluster.ringManager(3).ringStore();
      cluster.crash(cluster.ids[3]!);
      await cluster.restartAll();
      expect([cluster.ringManager(3).ringStore(), cluster.ringManager(3).membershipState()]).to.deep.equal([
        store,
        "none",
      ]);
      cluster.faults = ({ to }) => (to === cluster.ids[3] ? "drop_request" : undefined);
      await runAndDrain(cluster, cluster.ringChanges(0).submit(change(cluster, { join: [3] })));
      cluster.crash(cluster.ids[3]!);
      cluster.faults = () => undefined;
      await cluster.restartAll();
      await cluster.syncAllRings();
      expect(cluster.ringManager(3).membershipState()).to.equal("joining");
      expect(cluster.losses).to.deep.equal([]);
    });

    it("detects a loss if it loses its ring store after joining", async () => {
      const cluster = await bootstrapCluster(4, 3);
      await runAndDrain(cluster, cluster.ringChanges(0).submit(change(cluster, { join: [3] })));
      await cluster.loseDisk(3);
      await cluster.syncAllRings();
      expect(cluster.losses).to.deep.equal([cluster.ids[3]]);
    });

    it("detects that loss even if it first syncs with a ring from before it joined", async () => {
      const cluster = await bootstrapCluster(4, 3);
      cluster.faults = ({ node, to }) =>
        node === cluster.ids[2] || to === cluster.ids[2] ? "drop_request" : undefined;
      await runAndDrain(cluster, cluster.ringChanges(0).submit(change(cluster, { join: [3] })));
      const listed = cluster.ringManager(3).ringStore();
      await cluster.loseDisk(3);
      cluster.faults = () => undefined;
      cluster.syncRing(3, cluster.ids[2]!);
      await cluster.drain();
      expect(cluster.ringManager(2).current()!.epoch, "the peer is behind").to.equal(1);
      expect(cluster.ringManager(3).ringStore())
        .to.match(/^[0-9a-f]{16}$/)
        .and.not.equal(listed);
      cluster.syncRing(3, cluster.ids[0]!);
      await cluster.drain();
      expect(cluster.ringManager(3).membershipState()).to.equal("joining");
      expect(cluster.losses).to.deep.equal([cluster.ids[3]]);
    });
  });
});
