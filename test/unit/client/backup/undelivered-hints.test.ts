import { expect } from "chai";
import { SilentMembers } from "../../../../client/backup/silent-members.ts";
import { awaitHints, undelivered } from "../../../../client/backup/undelivered-hints.ts";
import type { AdminCluster } from "../../../../node/contract/cluster-types.ts";

/** By node: how many writes it keeps, by the id of their owner. Null: it does not answer. */
function clusterOf(kept: Readonly<Record<string, Readonly<Record<string, number>> | null>>): AdminCluster {
  const nodes = Object.entries(kept).map(([name, keptFor]) => {
    const report = keptFor === null ? null : { keptFor };
    return { name, id: `id-${name}`, answered: keptFor !== null, report };
  });
  return { nodes } as unknown as AdminCluster;
}

describe("writes that wait for their owners", () => {
  it("matter only if the owner is up", () => {
    const cluster = clusterOf({ a: { "id-b": 2, "id-c": 5 }, b: { "id-a": 0 }, c: null });
    expect(undelivered(cluster)).to.deep.equal(["a keeps writes for b"]);
  });

  it("may be with members that say nothing, if these are W", () => {
    const silent = new SilentMembers();
    silent.sawAtStart(clusterOf({ a: {}, b: null, c: null, d: {} }));
    expect(silent.doubts(3)).to.deep.equal([]);
    expect(silent.doubts(2)).to.deep.equal(["b, c did not answer, and may keep writes for others"]);
  });

  it("may be with one that says nothing at the start, and with another that does so later", () => {
    const doubtsAfter = (atStart: AdminCluster): string[] => {
      const silent = new SilentMembers();
      silent.sawAtStart(atStart);
      silent.sawLater(clusterOf({ a: null, b: {} }));
      silent.sawLater(clusterOf({ a: {}, b: null }));
      return silent.doubts(2);
    };
    expect(doubtsAfter(clusterOf({ a: null, b: {} }))).to.have.length(1);
    expect(doubtsAfter(clusterOf({ a: {}, b: {} })), "nodes restart one by one").to.deep.equal([]);
  });

  it("are awaited until each node had none for each other once", async () => {
    const looks = [
      clusterOf({ a: { "id-b": 2 }, b: { "id-a": 1 } }),
      clusterOf({ a: {}, b: { "id-a": 1 } }),
      clusterOf({ a: { "id-b": 1 }, b: {} }),
    ];
    expect(await awaitHints(async () => looks.shift()!, { pauseMs: 0 })).to.deep.equal([]);
    expect(looks).to.have.length(0);
  });

  it("are named if they stay", async () => {
    const look = async (): Promise<AdminCluster> => clusterOf({ a: { "id-b": 2 }, b: {} });
    expect(await awaitHints(look, { waitMsMax: 5, pauseMs: 1 })).to.deep.equal(["a keeps writes for b"]);
  });
});
