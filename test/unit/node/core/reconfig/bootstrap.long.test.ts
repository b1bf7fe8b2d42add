import { expect } from "chai";
import * as fc from "fast-check";
import { nodeName } from "../../../../../node/core/node-id.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { type Fault, ReconfigHarness } from "./reconfig-helpers.ts";

const FAULTS: readonly Fault[] = ["drop_request", "drop_response", "crash_before", "crash_after"];
const FAULTS_BY_KIND: Record<"message" | "save", readonly Fault[]> = {
  message: ["drop_request", "drop_response"],
  save: ["crash_before", "crash_after"],
};

describe("ring bootstrap", () => {
  it("gives every member the same ring at epoch 1", async () => {
    const cluster = new ReconfigHarness(3);
    const result = await cluster.bootstrap(1, cluster.request([0, 1, 2]));
    expect(result).to.include({ kind: "bootstrapped" }).and.have.property("unconfirmed").that.deep.equals([]);
    expect(new Set(cluster.hashes()).size).to.equal(1);
    expect(cluster.states()).to.deep.equal(["serving", "serving", "serving"]);
    expect(cluster.ringManager(0).current()).to.deep.include({
      clusterId: "test",
      epoch: 1,
      generation: 0,
      featureLevel: 1,
    });
    expect(
      cluster
        .ringManager(1)
        .current()!
        .members.map(({ ringStore }) => ringStore),
    ).to.deep.equal([...cluster.ringStores().values()]);
    expect(cluster.losses, "no data loss is detected").to.deep.equal([]);
  });

  it("bootstraps a single-node ring", async () => {
    const cluster = new ReconfigHarness(1);
    expect(await cluster.bootstrap(0, cluster.request([0]))).to.include({ kind: "bootstrapped" });
    expect(cluster.ringManager(0).preferenceList(7).owners).to.deep.equal([cluster.ids[0]]);
  });

  it("returns the same result when repeated on any member, with the members in any order", async () => {
    const cluster = new ReconfigHarness(3);
    const first = await cluster.bootstrap(0, cluster.request([0, 1, 2]));
    for (const [n, order] of [
      [0, [2, 1, 0]],
      [2, [1, 0, 2]],
    ] as const) {
      const again = await cluster.bootstrap(n, cluster.request(order));
      expect(again).to.deep.equal(first);
    }
    expect(cluster.installed.size).to.equal(1);
  });

  it("returns the current ring if it has changed since, and rejects a different request", async () => {
    const cluster = new ReconfigHarness(4);
    await cluster.bootstrap(0, cluster.request([0, 1, 2]));
    await cluster.loseDisk(2);
    await cluster.syncAllRings();
    await cluster.runAutoReconfig();
    const ring = cluster.ringManager(0).current()!;
    expect(ring.epoch).to.equal(2);
    const again = await cluster.bootstrap(1, cluster.request([2, 0, 1]));
    expect(again).to.deep.equal({
      kind: "bootstrapped",
      ring,
      digest: cluster.ringManager(0).hash(),
      unconfirmed: [],
    });
    const withTwoReplicas = { ...cluster.request([0, 1, 2]).parameters, replicas: 2 };
    for (const other of [
      cluster.request([0, 1]),
      cluster.request([0, 1, 2], "other"),
      { ...cluster.request([0, 1, 2]), parameters: withTwoReplicas },
    ])
      expect(await cluster.bootstrap(0, other)).to.include({ kind: "failed", code: "ring_exists" });
  });

  it("loads the ring from disk after a restart", async () => {
    const cluster = new ReconfigHarness(3);
    await cluster.bootstrap(0, cluster.request([0, 1, 2]));
    const before = cluster.hashes();
    for (const id of cluster.ids) cluster.crash(id);
    await cluster.restartAll();
    expect(cluster.hashes()).to.deep.equal(before);
  });

  describe("completes on retry after a single fault at any step", () => {
    for (const kind of ["message", "save"] as const) {
      for (const fault of FAULTS_BY_KIND[kind]) {
        it(`${fault.replace("_", " ")} at each ${kind}`, async () => {
          const baseline = new ReconfigHarness(3);
          await baseline.bootstrap(0, baseline.request([0, 1, 2]));
          expect(baseline.steps).to.be.above(12);
          for (let at = 0; at < baseline.steps; at++) {
            const cluster = new ReconfigHarness(3);
            cluster.faults = (step) => (step.number === at && step.kind === kind ? fault : undefined);
            await cluster.bootstrap(0, cluster.request([0, 1, 2]));
            cluster.faults = () => undefined;
            await cluster.restartAll();
            const proposer = at % 3;
            const repeated = await cluster.bootstrap(proposer, cluster.request([0, 1, 2]));
            expect(repeated, `step ${at}`).to.include({ kind: "bootstrapped" });
            expect(cluster.states(), `step ${at}`).to.deep.equal(["serving", "serving", "serving"]);
            expect(cluster.installed.size, `step ${at}`).to.equal(1);
          }
        });
      }
    }
  });

  it("continues with the accepted ring even if a member has lost its disk since", async () => {
    for (const proposer of [0, 1, 2]) {
      const cluster = new ReconfigHarness(3);
      const [, , lost] = cluster.ids;
      cluster.faults = ({ kind, node }) => (kind === "save" && node === lost ? "crash_after" : undefined);
      await cluster.bootstrap(0, cluster.request([0, 1, 2]));
      cluster.faults = () => undefined;
      expect(cluster.states()).to.deep.equal(["proposed", "proposed", "down"]);
      const accepted = cluster.ringManager(0).ringState();
      await cluster.loseDisk(2);
      const result = await cluster.bootstrap(proposer, cluster.request([0, 1, 2]));
      expect(result).to.deep.include({ kind: "bootstrapped", ring: "ring" in accepted && accepted.ring });
      expect(cluster.states()).to.deep.equal(["serving", "serving", "serving"]);
      expect(cluster.losses, "it does not count for read quorums until it is repaired").to.deep.equal([lost]);
      expect(cluster.ringManager(2).mayAcknowledge()).to.equal(false);
      await cluster.runAutoReconfig();
      expect(cluster.ringManager(2).current()!.epoch, "the next epoch admits it").to.equal(2);
      expect(cluster.ringManager(2).mayAcknowledge()).to.equal(true);
    }
  });

  it("completes after any node crashes at any step, with or without its disk, and leaves every member able to vote", async function () {
    for (const isDiskLost of [false, true]) {
      for (const dead of [0, 1, 2]) {
        for (let at = 0, isDone = false; !isDone; at++) {
          const cluster = new ReconfigHarness(3);
          cluster.faults = ({ number }) => {
            if (number === at) cluster.crash(cluster.ids[dead]!);
            return undefined;
          };
          await cluster.bootstrap(0, cluster.request([0, 1, 2]));
          isDone = cluster.nodes[dead]!.isUp;
          cluster.faults = () => undefined;
          if (isDiskLost) await cluster.loseDisk(dead);
          else await cluster.restartAll();
          const title = `node ${dead} at step ${at}, ${isDiskLost ? "without" : "with"} its disk`;
          const repeated = await cluster.bootstrap((dead + at) % 3, cluster.request([0, 1, 2]));
          expect(repeated, title).to.include({ kind: "bootstrapped" });
          expect(cluster.states(), title).to.deep.equal(["serving", "serving", "serving"]);
          expect(cluster.installed.size, title).to.equal(1);
          for (let check = 0; check < 16; check++) await cluster.runAutoReconfig();
          for (const n of [0, 1, 2]) expect(cluster.ringManager(n).mayAcknowledge(), title).to.equal(true);
        }
      }
    }
  });

  it("never activates the ring before every member has persisted its acceptance", async () => {
    for (let at = 0; at < 20; at++) {
      const cluster = new ReconfigHarness(3);
      cluster.faults = (step) => {
        for (const n of [0, 1, 2]) {
          if (cluster.installed.size > 0)
            expect(cluster.storedState(n), `step ${step.number}`).to.not.equal("none");
        }
        return step.number === at ? (step.kind === "save" ? "crash_before" : "drop_request") : undefined;
      };
      await cluster.bootstrap(0, cluster.request([0, 1, 2]));
      const accepted = [0, 1, 2].filter((n) => cluster.storedState(n) !== "none").length;
      if (accepted < 3) expect(cluster.installed.size, `step ${at}`).to.equal(0);
    }
  });

  it("activates at most one ring under message loss, crashes, restarts and competing requests that share a member", async () => {
    const requests = [
      [0, 1, 2],
      [0, 1, 2, 3],
      [1, 2, 4],
      [2, 3, 4],
    ];
    const operation = fc.oneof(
      fc.record({ do: fc.constant("bootstrap" as const), at: fc.nat(4), request: fc.nat(3) }),
      fc.record({ do: fc.constant("crash" as const), at: fc.nat(4) }),
      fc.record({ do: fc.constant("restart" as const) }),
      fc.record({ do: fc.constant("connect" as const), at: fc.nat(4), to: fc.nat(4) }),
      fc.record({ do: fc.constant("wait" as const), ticks: fc.integer({ min: 1, max: 12 }) }),
    );
    const optionalFault = fc.oneof(
      { weight: 12, arbitrary: fc.constant(undefined) },
      { weight: 1, arbitrary: fc.constantFrom(...FAULTS) },
    );
    const losses = fc.array(optionalFault, { minLength: 40, maxLength: 80 });
    await fc.assert(
      fc.property(
        fc.array(operation, { minLength: 3, maxLength: 20 }),
        losses,
        async (operations, faults) => {
          const cluster = new ReconfigHarness(5);
          await cluster.connected();
          cluster.faults = ({ number, kind }) => {
            const fault = faults[number % faults.length];
            return fault !== undefined && FAULTS_BY_KIND[kind].includes(fault) ? fault : undefined;
          };
          for (const op of operations) {
            if (op.do === "restart") await cluster.restartAll();
            else if (op.do === "wait") await cluster.advance(2 * op.ticks);
            else if (!cluster.nodes[op.at]!.isUp) continue;
            else if (op.do === "crash") cluster.crash(cluster.ids[op.at]!);
            else if (op.do === "connect") cluster.syncRing(op.at, cluster.ids[op.to]!);
            else void cluster.ringManager(op.at).bootstrap(cluster.request(requests[op.request]!), 1_000);
            expect(cluster.installed.size).to.be.at.most(1);
          }
          await cluster.drain();
          cluster.faults = () => undefined;
          await cluster.restartAll();
          await cluster.syncAllRings();
          expect(cluster.installed.size).to.be.at.most(1);
          const ring = cluster.ids
            .map((_, n) => cluster.ringManager(n).current())
            .find((active) => active !== undefined);
          for (const { id } of ring?.members ?? []) {
            expect(cluster.ringManager(cluster.ids.indexOf(id)).current(), `member ${id}`).to.deep.equal(
              ring,
            );
          }
        },
      ),
      { numRuns: scaled(50) },
    );
  });

  it("creates one ring when two members receive the same request concurrently", async () => {
    for (let lead = 0; lead < 12; lead++) {
      const cluster = new ReconfigHarness(3);
      await cluster.connected();
      const request = cluster.request([0, 1, 2]);
      const first = cluster.ringManager(0).bootstrap(request, 1_000);
      await cluster.advance(2 * lead);
      const results = await cluster.run(
        Promise.all([first, cluster.ringManager(2).bootstrap(request, 1_000)]),
      );
      expect(
        results.map((result) => result.kind),
        `lead of ${2 * lead} ms`,
      ).to.deep.equal(["bootstrapped", "bootstrapped"]);
      expect(cluster.installed.size).to.equal(1);
    }
  });

  it("never creates two rings concurrently from disjoint members that can reach each other", async () => {
    for (let lead = 0; lead < 12; lead++) {
      const cluster = new ReconfigHarness(4);
      await cluster.connected();
      void cluster.ringManager(0).bootstrap(cluster.request([0, 1]), 1_000);
      await cluster.advance(2 * lead);
      void cluster.ringManager(2).bootstrap(cluster.request([2, 3]), 1_000);
      await cluster.drain();
      expect(cluster.installed.size, `lead of ${2 * lead} ms`).to.be.at.most(1);
    }
  });

  it("never creates two rings concurrently that share a member, even if their proposers cannot reach each other", async () => {
    for (let lead = 0; lead < 12; lead++) {
      const cluster = new ReconfigHarness(3);
      await cluster.connected();
      const [a, , b] = cluster.ids;
      cluster.faults = ({ node, to }) =>
        (node === a && to === b) || (node === b && to === a) ? "drop_request" : undefined;
      void cluster.ringManager(0).bootstrap(cluster.request([0, 1]), 1_000);
      await cluster.advance(2 * lead);
      void cluster.ringManager(2).bootstrap(cluster.request([1, 2]), 1_000);
      await cluster.drain();
      expect(cluster.installed.size, `lead of ${2 * lead} ms`).to.be.at.most(1);
    }
  });

  describe("fails without changing any node", () => {
    const bootstrapRejected = async (
      cluster: ReconfigHarness,
      at: number,
      members: readonly number[],
      clusterId = "test",
    ) => {
      const before = cluster.states();
      const result = await cluster.bootstrap(at, cluster.request(members, clusterId));
      expect(cluster.states()).to.deep.equal(before);
      return result;
    };

    it("if a listed member does not respond, and names it", async () => {
      const cluster = new ReconfigHarness(3);
      cluster.crash(cluster.ids[2]!);
      const result = await bootstrapRejected(cluster, 0, [0, 1, 2]);
      expect(result).to.include({ kind: "failed", code: "member_unreachable", member: cluster.ids[2] });
      expect(result).to.have.property("message").that.includes("repeat the same request");
    });

    it("if a listed member already has a different ring, and names both", async () => {
      const cluster = new ReconfigHarness(4);
      await cluster.bootstrap(0, cluster.request([0, 1, 2], "older"));
      const result = await bootstrapRejected(cluster, 3, [2, 3]);
      expect(result).to.include({ kind: "failed", code: "ring_exists" });
      expect(result).to.have.property("member").that.is.oneOf(cluster.ids.slice(0, 3));
      expect(result).to.have.property("message").that.includes("cluster older, epoch 1");
    });

    it("if an unlisted peer has a ring", async () => {
      const cluster = new ReconfigHarness(3);
      await cluster.bootstrap(2, cluster.request([2], "older"));
      expect(await bootstrapRejected(cluster, 0, [0, 1])).to.include({
        code: "ring_exists",
        member: cluster.ids[2],
      });
    });

    it("if this node has a different ring", async () => {
      const cluster = new ReconfigHarness(3);
      await cluster.bootstrap(0, cluster.request([0, 1, 2]));
      expect(await bootstrapRejected(cluster, 0, [0, 1])).to.include({
        code: "ring_exists",
        member: cluster.ids[0],
      });
    });

    it("if a member has accepted a different proposal, and explains how to resolve that", async () => {
      const cluster = new ReconfigHarness(3);
      cluster.faults = (step) =>
        step.node === cluster.ids[2] && step.kind === "save" ? "crash_before" : undefined;
      await cluster.bootstrap(0, cluster.request([0, 1, 2]));
      cluster.faults = () => undefined;
      expect(cluster.states()).to.deep.equal(["proposed", "proposed", "down"]);
      const result = await bootstrapRejected(cluster, 1, [0, 1]);
      expect(result).to.include({ code: "proposal_conflict", member: cluster.ids[1] });
      expect(result)
        .to.have.property("message")
        .that.includes(`${cluster.ids.map(nodeName).join(", ")}. Repeat that request`);
      await cluster.restartAll();
      expect(await bootstrapRejected(cluster, 2, [0, 2])).to.include({
        code: "proposal_conflict",
        member: cluster.ids[0],
      });
    });

    it("if the request does not list the receiving node", async () => {
      const cluster = new ReconfigHarness(3);
      const result = await bootstrapRejected(cluster, 0, [1, 2]);
      expect(result).to.include({ kind: "failed", code: "invalid_request", member: cluster.ids[0] });
    });

    it("if a member is not in the zone that the request specifies", async () => {
      const cluster = new ReconfigHarness(2, ["a", "b"]);
      const { members, ...rest } = cluster.request([0, 1]);
      const moved = { ...rest, members: members.map((listed) => ({ ...listed, zone: "c" })) };
      const result = await cluster.bootstrap(0, moved);
      expect(result).to.include({ code: "invalid_request" });
      expect(result).to.have.property("message").that.includes('is in zone "a", not "c"');
    });

    it("if the name, members or parameters are invalid, and names the field", async () => {
      const cluster = new ReconfigHarness(2);
      const valid = cluster.request([0, 1]);
      const cases: [string, typeof valid][] = [
        ["clusterId", { ...valid, clusterId: "Not A Name" }],
        ["clusterId", { ...valid, clusterId: "x".repeat(64) }],
        ["members", { ...valid, members: [] }],
        ["members[1].id", { ...valid, members: [valid.members[0]!, valid.members[0]!] }],
        ["parameters.partitions", { ...valid, parameters: { ...valid.parameters, partitions: 100 } }],
        ["parameters.partitions", { ...valid, parameters: { ...valid.parameters, partitions: 1e9 } }],
        ["parameters.replicas", { ...valid, parameters: { ...valid.parameters, replicas: 0 } }],
      ];
      for (const [field, request] of cases) {
        const result = await cluster.bootstrap(0, request);
        expect(result).to.include({ kind: "failed", code: "invalid_request" });
        expect(result).to.have.property("message").that.includes(field);
      }
    });

    it("if the proposal cannot be persisted, and succeeds on retry", async () => {
      const cluster = new ReconfigHarness(2);
      cluster.saveErrors.set(1, "ENOSPC: no space left");
      const result = await cluster.bootstrap(0, cluster.request([0, 1]));
      expect(result).to.include({ kind: "failed", code: "storage_failed", member: cluster.ids[1] });
      expect(result).to.have.property("message").that.includes("ENOSPC");
      cluster.saveErrors.clear();
      expect(await cluster.bootstrap(1, cluster.request([0, 1]))).to.include({ kind: "bootstrapped" });
    });
  });
});
