import { type Asked, ChangingCluster, type Moment } from "./changing-cluster.ts";
import type { FaultNode } from "./harness/fault-node.ts";

/**
 * Kills the joining node, a transfer source or the leader of a ring change, each at every stage. No client
 * may see an error, and no read may miss a write. The change must finish without the dead node, unless data
 * still has to be transferred to it, in which case it finishes after the node restarts.
 */
type Victim = "joining" | "source" | "leader";

/**
 * Nodes 4 and 5 take turns joining and leaving. The test polls only the victim for progress, and a node that
 * is polled also drives the change.
 */
const CASES: readonly {
  readonly victim: Victim;
  readonly moment: Moment;
  readonly join?: 4 | 5;
  readonly leave?: 4 | 5;
}[] = [
  { join: 4, victim: "joining", moment: "moving" },
  { join: 5, victim: "joining", moment: "moved" },
  { leave: 5, victim: "source", moment: "moving" },
  { leave: 4, victim: "source", moment: "moved" },
  { join: 4, victim: "joining", moment: "flipped" },
  { join: 5, victim: "leader", moment: "moving" },
  { leave: 5, victim: "source", moment: "flipped" },
  { leave: 4, victim: "leader", moment: "moved" },
  { join: 4, victim: "leader", moment: "flipped" },
];

const NAMES: Readonly<Record<Victim, string>> = {
  joining: "it",
  source: "a source",
  leader: "whoever leads",
};
const MOMENTS: Readonly<Record<Moment, string>> = {
  moving: "copies move",
  moved: "all copies have moved",
  flipped: "the new owners take over",
};

describe("cluster: nodes die while the ring changes under load: N=3 W=2 R=2", function () {
  this.timeout(300_000);
  const changing = new ChangingCluster();

  before(() => changing.start());
  after(() => changing.remove());

  for (const { victim, moment, join, leave } of CASES) {
    const what = join === undefined ? `node ${leave} leaves` : `node ${join} joins`;
    it(`${what}, and ${NAMES[victim]} is killed when ${MOMENTS[moment]}`, async () => {
      const members = await changing.members();
      const moving = changing.nodes[(join ?? leave)! - 1]!;
      const asked: Asked =
        join === undefined ? { type: "leave", leaving: [moving] } : { type: "join", joining: [moving] };
      const after = join === undefined ? members.filter((node) => node !== moving) : [...members, moving];
      if (join !== undefined) await changing.untilEmpty(moving);
      const killed = victimOf(victim, moving, members);
      await changing.ask(members[0]!, asked);
      await changing.untilMoment(moment, killed);
      await killed.end("SIGKILL");
      // A node that gains data must restart first. Otherwise the others finish the change without it.
      const isGaining = killed === moving ? join !== undefined : join === undefined;
      if (!isGaining || moment === "flipped") await changing.untilSettled(after);
      await killed.start();
      await changing.untilSettled(after);
      await changing.expectUnnoticed();
    });
  }

  it("afterwards every acknowledged write is there, and copies are equal and where they belong", async () => {
    await changing.expectWhole();
  });
});

/** @param members the members before the change, leader first */
function victimOf(victim: Victim, moving: FaultNode, members: readonly FaultNode[]): FaultNode {
  if (victim === "joining") return moving;
  if (victim === "leader") return members[0]!;
  return members.includes(moving) ? moving : members.find((node) => node !== members[0])!;
}
