import { type ChangeSpec, ChangingCluster, type Stage } from "../support/load/changing-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";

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
  readonly stage: Stage;
  readonly join?: 4 | 5;
  readonly leave?: 4 | 5;
}[] = [
  { join: 4, victim: "joining", stage: "moving" },
  { join: 5, victim: "joining", stage: "moved" },
  { leave: 5, victim: "source", stage: "moving" },
  { leave: 4, victim: "source", stage: "moved" },
  { join: 4, victim: "joining", stage: "cutover" },
  { join: 5, victim: "leader", stage: "moving" },
  { leave: 5, victim: "source", stage: "cutover" },
  { leave: 4, victim: "leader", stage: "moved" },
  { join: 4, victim: "leader", stage: "cutover" },
];

const NAMES: Readonly<Record<Victim, string>> = {
  joining: "it",
  source: "a source",
  leader: "the leader",
};
const STAGES: Readonly<Record<Stage, string>> = {
  moving: "the transfer is in progress",
  moved: "the transfer is complete",
  cutover: "the cutover starts",
};

describe("cluster: nodes are killed during a ring change under load: N=3 W=2 R=2", function () {
  this.timeout(300_000);
  const changing = new ChangingCluster();

  before(() => changing.start());
  after(() => changing.remove());

  for (const { victim, stage, join, leave } of CASES) {
    const what = join === undefined ? `node ${leave} leaves` : `node ${join} joins`;
    it(`${what}, and ${NAMES[victim]} is killed when ${STAGES[stage]}`, async () => {
      const members = await changing.members();
      const moving = changing.nodes[(join ?? leave)! - 1]!;
      const change: ChangeSpec =
        join === undefined ? { type: "leave", leaving: [moving] } : { type: "join", joining: [moving] };
      const after = join === undefined ? members.filter((node) => node !== moving) : [...members, moving];
      if (join !== undefined) await changing.untilEmpty(moving);
      const victimNode = selectVictim(victim, moving, members);
      await changing.submit(members[0]!, change);
      await changing.untilStage(stage, victimNode);
      await victimNode.terminate("SIGKILL");
      // A node that gains data must restart first. Otherwise the others finish the change without it.
      const isGaining = victimNode === moving ? join !== undefined : join === undefined;
      if (!isGaining || stage === "cutover") await changing.untilRingStable(after);
      await victimNode.start();
      await changing.untilRingStable(after);
      await changing.expectNoClientImpact();
    });
  }

  it("afterward no acknowledged write is lost, and replicas are in sync and only on their owners", async () => {
    await changing.expectConverged();
  });
});

/** @param members the members before the change, leader first */
function selectVictim(victim: Victim, moving: FaultNode, members: readonly FaultNode[]): FaultNode {
  if (victim === "joining") return moving;
  if (victim === "leader") return members[0]!;
  return members.includes(moving) ? moving : members.find((node) => node !== members[0])!;
}
