import { expect } from "chai";
import { DynamoError } from "../../client/errors.ts";
import { type ChangeSpec, ChangingCluster } from "../support/load/changing-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { deleteRing } from "../support/real/node-disks.ts";
import { between } from "../support/real/packet-filter.ts";
import { fetchRing } from "../support/load/ring-change-load.ts";
import { eventually } from "../support/until.ts";

/**
 * All members must always agree on one ring. These tests cover a network partition during a change, two
 * concurrent changes, changes on both sides of a partition, and a lost ring store.
 */
const PARTITION_MS = 6_000;

async function catchError(call: Promise<unknown>): Promise<DynamoError | undefined> {
  try {
    await call;
    return undefined;
  } catch (error) {
    if (error instanceof DynamoError) return error;
    throw error;
  }
}

describe("cluster: ring agreement under network partitions, concurrent changes and data loss: N=3 W=2 R=2", function () {
  this.timeout(300_000);
  const changing = new ChangingCluster();
  const { cluster } = changing;
  const [, , , fourth, fifth] = changing.nodes as [FaultNode, FaultNode, FaultNode, FaultNode, FaultNode];

  before(() => changing.start());
  afterEach(() => cluster.network.heal());
  after(() => changing.remove());

  function cut(minority: readonly FaultNode[]): Promise<void> {
    const majority = changing.nodes.filter((node) => !minority.includes(node));
    return cluster.network.cut(
      between(
        minority.map(({ host }) => host),
        majority.map(({ host }) => host),
      ),
      "drop",
    );
  }

  async function expectOneRing(members: readonly FaultNode[]): Promise<void> {
    await changing.untilRingStable(members);
    await eventually("all members have the same ring", async () => {
      const hashes = await Promise.all(members.map(async (node) => (await fetchRing(node))?.hash));
      return new Set(hashes).size === 1 && hashes[0] !== undefined;
    });
  }

  it("a join resumes after a network partition that isolated the joining node and one member heals", async () => {
    const members = await changing.members();
    await changing.submit(members[0]!, { type: "join", joining: [fourth] });
    await changing.untilStage("moving", members[0]!);
    await cut([fourth, members[2]!]);
    await new Promise((resolve) => setTimeout(resolve, PARTITION_MS));
    expect((await changing.ring()).change).to.not.equal(null);
    await cluster.network.heal();
    await expectOneRing([...members, fourth]);
  });

  it("of two concurrent changes at different nodes, one starts and the other is rejected with 409", async () => {
    const members = await changing.members();
    const { epoch } = await changing.ring();
    const join: ChangeSpec = { type: "join", joining: [fifth] };
    const leave: ChangeSpec = { type: "leave", leaving: [fourth] };
    const errors = await Promise.all([
      catchError(changing.submitAtEpoch(members[0]!, join, epoch)),
      catchError(changing.submitAtEpoch(members[1]!, leave, epoch)),
    ]);
    const [error, ...more] = errors.filter((each) => each !== undefined);
    expect(more).to.deep.equal([]);
    expect(error?.status).to.equal(409);
    // On a busy machine, node 5 may not yet have reported to all others that it knows the ring.
    expect(["concurrent_change", "change_in_progress", "stale_epoch", "not_joinable"]).to.include(
      error?.code,
    );
    const remaining = members.filter((node) => node !== fourth);
    await expectOneRing(errors[0] === undefined ? [...members, fifth] : remaining);
    if (errors[0] === undefined) {
      await changing.submit(members[0]!, leave);
      await expectOneRing([...remaining, fifth]);
      await changing.untilEmpty(fourth);
      await changing.submit(members[0]!, { type: "join", joining: [fourth] });
    } else {
      await changing.untilEmpty(fourth);
      await changing.submit(remaining[0]!, { type: "join", joining: [fourth, fifth] });
    }
    await expectOneRing(changing.nodes);
  });

  it("with changes on both sides of a network partition, the minority's change fails and never takes effect", async () => {
    const members = await changing.members();
    const [minority, majority] = [members.slice(0, 2), members.slice(2)];
    const { epoch } = await changing.ring();
    await cut(minority);
    const minorityChange: ChangeSpec = { type: "leave", leaving: [minority[1]!] };
    const majorityChange: ChangeSpec = { type: "leave", leaving: [majority[2]!] };
    const [minorityError, majorityError] = await Promise.all([
      catchError(changing.submitAtEpoch(minority[0]!, minorityChange, epoch)),
      catchError(changing.submitAtEpoch(majority[0]!, majorityChange, epoch)),
    ]);
    expect([minorityError?.status, minorityError?.code]).to.deep.equal([503, "consensus_timeout"]);
    expect(majorityError?.message).to.equal(undefined);
    expect((await fetchRing(minority[0]!))?.epoch).to.equal(epoch);
    await cluster.network.heal();
    await expectOneRing(members.filter((node) => node !== majority[2]));
    await changing.untilEmpty(majority[2]!);
  });

  it("a node that lost its ring store cannot vote until the others readmit it", async () => {
    const members = await changing.members();
    const { epoch, members: listed } = await changing.ring();
    const victim = members[0]!;
    await victim.terminate("SIGKILL");
    deleteRing(victim);
    await victim.start();
    await expectOneRing(members);
    expect((await changing.ring()).members.length).to.equal(listed.length);
    const leaving = members.at(-1)!;
    const leave = (): Promise<unknown> => changing.submit(victim, { type: "leave", leaving: [leaving] });
    await eventually("the ring lists its new store, so that it can propose", async () => {
      const error = await catchError(leave());
      if (error !== undefined) expect([error.status, error.code]).to.deep.equal([503, "consensus_timeout"]);
      return error === undefined;
    });
    // One epoch readmits the node, and another starts the change.
    expect((await changing.ring()).epoch).to.be.at.least(epoch + 2);
    await expectOneRing(members.filter((node) => node !== leaving));
  });

  it("so far no acknowledged write is lost, and replicas are in sync and only on their owners", async () => {
    await changing.expectConverged();
  });
});
