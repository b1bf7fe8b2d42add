import { expect } from "chai";
import fc from "fast-check";
import { nodeName } from "../../../../../node/core/node-id.ts";
import { scaled } from "../../../../property-defaults.ts";
import { type Fault, ReconfigHarness } from "./reconfig-helpers.ts";

const FAULTS: readonly Fault[] = ["lose_question", "lose_answer", "crash_before", "crash_after"];
const OF_KIND: Record<"message" | "save", readonly Fault[]> = {
  message: ["lose_question", "lose_answer"],
  save: ["crash_before", "crash_after"],
};

describe("ring formation", () => {
  it("gives every member the same ring, of epoch 1", async () => {
    const cluster = new ReconfigHarness(3);
    const outcome = await cluster.form(1, cluster.request([0, 1, 2]));
    expect(outcome).to.include({ kind: "formed" }).and.have.property("unconfirmed").that.deep.equals([]);
    expect(new Set(cluster.hashes()).size).to.equal(1);
    expect(cluster.states()).to.deep.equal(["serving", "serving", "serving"]);
    expect(cluster.keeper(0).current()).to.deep.include({
      clusterId: "test",
      epoch: 1,
      generation: 0,
      featureLevel: 1,
    });
    expect(
      cluster
        .keeper(1)
        .current()!
        .members.map(({ ringStore }) => ringStore),
    ).to.deep.equal([...cluster.ringStores().values()]);
    expect(cluster.losses, "no sign of a lost disk").to.deep.equal([]);
  });

  it("forms a ring of one node", async () => {
    const cluster = new ReconfigHarness(1);
    expect(await cluster.form(0, cluster.request([0]))).to.include({ kind: "formed" });
    expect(cluster.keeper(0).preferenceList(7).owners).to.deep.equal([cluster.ids[0]]);
  });

  it("answers the same when asked again, by any member and with the members in another order", async () => {
    const cluster = new ReconfigHarness(3);
    const first = await cluster.form(0, cluster.request([0, 1, 2]));
    for (const [n, order] of [
      [0, [2, 1, 0]],
      [2, [1, 0, 2]],
    ] as const) {
      const again = await cluster.form(n, cluster.request(order));
      expect(again).to.deep.equal(first);
    }
    expect(cluster.served.size).to.equal(1);
  });

  it("answers with the ring as it is where that has changed since, and refuses any other", async () => {
    const cluster = new ReconfigHarness(4);
    await cluster.form(0, cluster.request([0, 1, 2]));
    await cluster.loseDisk(2);
    await cluster.meetAll();
    await cluster.keepUp();
    const ring = cluster.keeper(0).current()!;
    expect(ring.epoch).to.equal(2);
    const again = await cluster.form(1, cluster.request([2, 0, 1]));
    expect(again).to.deep.equal({ kind: "formed", ring, digest: cluster.keeper(0).hash(), unconfirmed: [] });
    const two = { ...cluster.request([0, 1, 2]).parameters, replicas: 2 };
    for (const other of [
      cluster.request([0, 1]),
      cluster.request([0, 1, 2], "other"),
      { ...cluster.request([0, 1, 2]), parameters: two },
    ])
      expect(await cluster.form(0, other)).to.include({ kind: "failed", code: "ring_exists" });
  });

  it("serves from the disk after a restart", async () => {
    const cluster = new ReconfigHarness(3);
    await cluster.form(0, cluster.request([0, 1, 2]));
    const before = cluster.hashes();
    for (const id of cluster.ids) cluster.crash(id);
    await cluster.restartAll();
    expect(cluster.hashes()).to.deep.equal(before);
  });

  describe("completes with the same request after one fault at any step", () => {
    for (const kind of ["message", "save"] as const) {
      for (const fault of OF_KIND[kind]) {
        it(`${fault.replace("_", " ")} of each ${kind}`, async () => {
          const quiet = new ReconfigHarness(3);
          await quiet.form(0, quiet.request([0, 1, 2]));
          expect(quiet.steps).to.be.above(12);
          for (let at = 0; at < quiet.steps; at++) {
            const cluster = new ReconfigHarness(3);
            cluster.faults = (step) => (step.number === at && step.kind === kind ? fault : undefined);
            await cluster.form(0, cluster.request([0, 1, 2]));
            cluster.faults = () => undefined;
            await cluster.restartAll();
            const proposer = at % 3;
            const repeated = await cluster.form(proposer, cluster.request([0, 1, 2]));
            expect(repeated, `step ${at}`).to.include({ kind: "formed" });
            expect(cluster.states(), `step ${at}`).to.deep.equal(["serving", "serving", "serving"]);
            expect(cluster.served.size, `step ${at}`).to.equal(1);
          }
        });
      }
    }
  });

  it("goes on with the ring that members have accepted, though another has lost its disk since", async () => {
    for (const proposer of [0, 1, 2]) {
      const cluster = new ReconfigHarness(3);
      const [, , lost] = cluster.ids;
      cluster.faults = ({ kind, node }) => (kind === "save" && node === lost ? "crash_after" : undefined);
      await cluster.form(0, cluster.request([0, 1, 2]));
      cluster.faults = () => undefined;
      expect(cluster.states()).to.deep.equal(["proposed", "proposed", "down"]);
      const accepted = cluster.keeper(0).kept();
      await cluster.loseDisk(2);
      const outcome = await cluster.form(proposer, cluster.request([0, 1, 2]));
      expect(outcome).to.deep.include({ kind: "formed", ring: "ring" in accepted && accepted.ring });
      expect(cluster.states()).to.deep.equal(["serving", "serving", "serving"]);
      expect(cluster.losses, "it does not vote in reads until it is repaired").to.deep.equal([lost]);
      expect(cluster.keeper(2).mayAcknowledge()).to.equal(false);
      await cluster.keepUp();
      expect(cluster.keeper(2).current()!.epoch, "the next epoch admits it").to.equal(2);
      expect(cluster.keeper(2).mayAcknowledge()).to.equal(true);
    }
  });

  it("completes after any node dies at any step, with its disk or without, and every member can vote", async function () {
    for (const isDiskLost of [false, true]) {
      for (const dead of [0, 1, 2]) {
        for (let at = 0, isOver = false; !isOver; at++) {
          const cluster = new ReconfigHarness(3);
          cluster.faults = ({ number }) => {
            if (number === at) cluster.crash(cluster.ids[dead]!);
            return undefined;
          };
          await cluster.form(0, cluster.request([0, 1, 2]));
          isOver = cluster.nodes[dead]!.isUp;
          cluster.faults = () => undefined;
          if (isDiskLost) await cluster.loseDisk(dead);
          else await cluster.restartAll();
          const title = `node ${dead} at step ${at}, ${isDiskLost ? "without" : "with"} its disk`;
          const repeated = await cluster.form((dead + at) % 3, cluster.request([0, 1, 2]));
          expect(repeated, title).to.include({ kind: "formed" });
          expect(cluster.states(), title).to.deep.equal(["serving", "serving", "serving"]);
          expect(cluster.served.size, title).to.equal(1);
          for (let look = 0; look < 16; look++) await cluster.keepUp();
          for (const n of [0, 1, 2]) expect(cluster.keeper(n).mayAcknowledge(), title).to.equal(true);
        }
      }
    }
  });

  it("never serves before every member has accepted on disk", async () => {
    for (let at = 0; at < 20; at++) {
      const cluster = new ReconfigHarness(3);
      cluster.faults = (step) => {
        for (const n of [0, 1, 2]) {
          if (cluster.served.size > 0)
            expect(cluster.storedState(n), `step ${step.number}`).to.not.equal("none");
        }
        return step.number === at ? (step.kind === "save" ? "crash_before" : "lose_question") : undefined;
      };
      await cluster.form(0, cluster.request([0, 1, 2]));
      const accepted = [0, 1, 2].filter((n) => cluster.storedState(n) !== "none").length;
      if (accepted < 3) expect(cluster.served.size, `step ${at}`).to.equal(0);
    }
  });

  it("serves one ring at most under any losses, crashes, restarts and rival requests that share a member", async () => {
    const requests = [
      [0, 1, 2],
      [0, 1, 2, 3],
      [1, 2, 4],
      [2, 3, 4],
    ];
    const operation = fc.oneof(
      fc.record({ do: fc.constant("form" as const), at: fc.nat(4), request: fc.nat(3) }),
      fc.record({ do: fc.constant("crash" as const), at: fc.nat(4) }),
      fc.record({ do: fc.constant("restart" as const) }),
      fc.record({ do: fc.constant("connect" as const), at: fc.nat(4), to: fc.nat(4) }),
      fc.record({ do: fc.constant("wait" as const), ticks: fc.integer({ min: 1, max: 12 }) }),
    );
    const fate = fc.oneof(
      { weight: 12, arbitrary: fc.constant(undefined) },
      { weight: 1, arbitrary: fc.constantFrom(...FAULTS) },
    );
    const losses = fc.array(fate, { minLength: 40, maxLength: 80 });
    await fc.assert(
      fc.asyncProperty(
        fc.array(operation, { minLength: 3, maxLength: 20 }),
        losses,
        async (operations, faults) => {
          const cluster = new ReconfigHarness(5);
          await cluster.connected();
          cluster.faults = ({ number, kind }) => {
            const fault = faults[number % faults.length];
            return fault !== undefined && OF_KIND[kind].includes(fault) ? fault : undefined;
          };
          for (const op of operations) {
            if (op.do === "restart") await cluster.restartAll();
            else if (op.do === "wait") await cluster.advance(2 * op.ticks);
            else if (!cluster.nodes[op.at]!.isUp) continue;
            else if (op.do === "crash") cluster.crash(cluster.ids[op.at]!);
            else if (op.do === "connect") cluster.meet(op.at, cluster.ids[op.to]!);
            else void cluster.keeper(op.at).form(cluster.request(requests[op.request]!), 1_000);
            expect(cluster.served.size).to.be.at.most(1);
          }
          await cluster.drain();
          cluster.faults = () => undefined;
          await cluster.restartAll();
          await cluster.meetAll();
          expect(cluster.served.size).to.be.at.most(1);
          const ring = cluster.ids
            .map((_, n) => cluster.keeper(n).current())
            .find((served) => served !== undefined);
          for (const { id } of ring?.members ?? []) {
            expect(cluster.keeper(cluster.ids.indexOf(id)).current(), `member ${id}`).to.deep.equal(ring);
          }
        },
      ),
      { numRuns: scaled(50) },
    );
  });

  it("forms one ring where two members get the same request at once", async () => {
    for (let lead = 0; lead < 12; lead++) {
      const cluster = new ReconfigHarness(3);
      await cluster.connected();
      const request = cluster.request([0, 1, 2]);
      const first = cluster.keeper(0).form(request, 1_000);
      await cluster.advance(2 * lead);
      const outcomes = await cluster.run(Promise.all([first, cluster.keeper(2).form(request, 1_000)]));
      expect(
        outcomes.map((outcome) => outcome.kind),
        `lead of ${2 * lead} ms`,
      ).to.deep.equal(["formed", "formed"]);
      expect(cluster.served.size).to.equal(1);
    }
  });

  it("never forms two rings at once of members that have nobody in common but reach each other", async () => {
    for (let lead = 0; lead < 12; lead++) {
      const cluster = new ReconfigHarness(4);
      await cluster.connected();
      void cluster.keeper(0).form(cluster.request([0, 1]), 1_000);
      await cluster.advance(2 * lead);
      void cluster.keeper(2).form(cluster.request([2, 3]), 1_000);
      await cluster.drain();
      expect(cluster.served.size, `lead of ${2 * lead} ms`).to.be.at.most(1);
    }
  });

  it("never forms two rings at once that share a member, although their proposers cannot reach each other", async () => {
    for (let lead = 0; lead < 12; lead++) {
      const cluster = new ReconfigHarness(3);
      await cluster.connected();
      const [a, , b] = cluster.ids;
      cluster.faults = ({ node, to }) =>
        (node === a && to === b) || (node === b && to === a) ? "lose_question" : undefined;
      void cluster.keeper(0).form(cluster.request([0, 1]), 1_000);
      await cluster.advance(2 * lead);
      void cluster.keeper(2).form(cluster.request([1, 2]), 1_000);
      await cluster.drain();
      expect(cluster.served.size, `lead of ${2 * lead} ms`).to.be.at.most(1);
    }
  });

  describe("refuses, and leaves every node as it was,", () => {
    const refused = async (
      cluster: ReconfigHarness,
      at: number,
      members: readonly number[],
      clusterId = "test",
    ) => {
      const before = cluster.states();
      const outcome = await cluster.form(at, cluster.request(members, clusterId));
      expect(cluster.states()).to.deep.equal(before);
      return outcome;
    };

    it("where a listed member does not answer, and names it", async () => {
      const cluster = new ReconfigHarness(3);
      cluster.crash(cluster.ids[2]!);
      const outcome = await refused(cluster, 0, [0, 1, 2]);
      expect(outcome).to.include({ kind: "failed", code: "member_unreachable", member: cluster.ids[2] });
      expect(outcome).to.have.property("message").that.includes("repeat the same request");
    });

    it("where a listed member already serves another ring, and names them", async () => {
      const cluster = new ReconfigHarness(4);
      await cluster.form(0, cluster.request([0, 1, 2], "older"));
      const outcome = await refused(cluster, 3, [2, 3]);
      expect(outcome).to.include({ kind: "failed", code: "ring_exists" });
      expect(outcome).to.have.property("member").that.is.oneOf(cluster.ids.slice(0, 3));
      expect(outcome).to.have.property("message").that.includes("cluster older, epoch 1");
    });

    it("where a peer that is not listed serves a ring", async () => {
      const cluster = new ReconfigHarness(3);
      await cluster.form(2, cluster.request([2], "older"));
      expect(await refused(cluster, 0, [0, 1])).to.include({ code: "ring_exists", member: cluster.ids[2] });
    });

    it("where this node serves another ring", async () => {
      const cluster = new ReconfigHarness(3);
      await cluster.form(0, cluster.request([0, 1, 2]));
      expect(await refused(cluster, 0, [0, 1])).to.include({ code: "ring_exists", member: cluster.ids[0] });
    });

    it("where a member accepted another proposal, and says how to get out", async () => {
      const cluster = new ReconfigHarness(3);
      cluster.faults = (step) =>
        step.node === cluster.ids[2] && step.kind === "save" ? "crash_before" : undefined;
      await cluster.form(0, cluster.request([0, 1, 2]));
      cluster.faults = () => undefined;
      expect(cluster.states()).to.deep.equal(["proposed", "proposed", "down"]);
      const outcome = await refused(cluster, 1, [0, 1]);
      expect(outcome).to.include({ code: "proposal_conflict", member: cluster.ids[1] });
      expect(outcome)
        .to.have.property("message")
        .that.includes(`${cluster.ids.map(nodeName).join(", ")}. Repeat that request`);
      await cluster.restartAll();
      expect(await refused(cluster, 2, [0, 2])).to.include({
        code: "proposal_conflict",
        member: cluster.ids[0],
      });
    });

    it("where the request does not list the node it was sent to", async () => {
      const cluster = new ReconfigHarness(3);
      const outcome = await refused(cluster, 0, [1, 2]);
      expect(outcome).to.include({ kind: "failed", code: "invalid_request", member: cluster.ids[0] });
    });

    it("where a member is in another zone than the request says", async () => {
      const cluster = new ReconfigHarness(2, ["a", "b"]);
      const { members, ...rest } = cluster.request([0, 1]);
      const moved = { ...rest, members: members.map((listed) => ({ ...listed, zone: "c" })) };
      const outcome = await cluster.form(0, moved);
      expect(outcome).to.include({ code: "invalid_request" });
      expect(outcome).to.have.property("message").that.includes('is in zone "a", not "c"');
    });

    it("with bad names, members and parameters, and names the field", async () => {
      const cluster = new ReconfigHarness(2);
      const good = cluster.request([0, 1]);
      const cases: [string, typeof good][] = [
        ["clusterId", { ...good, clusterId: "Not A Name" }],
        ["clusterId", { ...good, clusterId: "x".repeat(64) }],
        ["members", { ...good, members: [] }],
        ["members[1].id", { ...good, members: [good.members[0]!, good.members[0]!] }],
        ["parameters.partitions", { ...good, parameters: { ...good.parameters, partitions: 100 } }],
        ["parameters.partitions", { ...good, parameters: { ...good.parameters, partitions: 1e9 } }],
        ["parameters.replicas", { ...good, parameters: { ...good.parameters, replicas: 0 } }],
      ];
      for (const [field, request] of cases) {
        const outcome = await cluster.form(0, request);
        expect(outcome).to.include({ kind: "failed", code: "invalid_request" });
        expect(outcome).to.have.property("message").that.includes(field);
      }
    });

    it("where the disk refuses the proposal, and a repeat after that succeeds", async () => {
      const cluster = new ReconfigHarness(2);
      cluster.saveErrors.set(1, "ENOSPC: no space left");
      const outcome = await cluster.form(0, cluster.request([0, 1]));
      expect(outcome).to.include({ kind: "failed", code: "storage_failed", member: cluster.ids[1] });
      expect(outcome).to.have.property("message").that.includes("ENOSPC");
      cluster.saveErrors.clear();
      expect(await cluster.form(1, cluster.request([0, 1]))).to.include({ kind: "formed" });
    });
  });
});
