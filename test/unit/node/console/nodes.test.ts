import { expect } from "chai";
import type { ClusterNode } from "../../../../common/api/cluster.ts";
import {
  nodeColours,
  MAX_NODES_APART,
  stateShown,
  troubledFirst,
  unreachedGroups,
} from "../../../../node/console/nodes.ts";
import { seatsIn } from "../../../../node/console/ring-geometry.ts";
import { SERVING_NODE } from "../../common/api/serving-node.ts";

/** Nodes 1, 2, … in three zones. Those listed in `down` are marked down by all the others. */
function nodesWith(count: number, away: readonly number[]): ClusterNode[] {
  const nameOf = (n: number): string => `node-${n}`;
  const numbers = Array.from({ length: count }, (_, i) => i + 1);
  const present = numbers.filter((n) => !away.includes(n)).map(nameOf);
  return numbers.map((n) => ({
    ...SERVING_NODE,
    name: nameOf(n),
    id: String(n),
    zone: `zone-${n % 3}`,
    ...(away.includes(n) && {
      answered: false,
      state: "" as const,
      believed: "down" as const,
      suspectedBy: present.slice(1),
      report: null,
    }),
  }));
}

describe("the console with many nodes", () => {
  it("names those in trouble first", () => {
    const sorted = troubledFirst(nodesWith(40, [7, 30]));
    expect(sorted.slice(0, 3).map(({ name }) => name)).to.deep.equal(["node-7", "node-30", "node-1"]);
    expect(sorted.slice(0, 3).map(stateShown)).to.deep.equal(["away", "away", "serving"]);
  });

  it("has a seat in the ring for each zone instead of each node", () => {
    expect(seatsIn(nodesWith(12, [])).map(({ name }) => name)).to.have.length(12);
    const seats = seatsIn(nodesWith(40, [3, 6]));
    expect(seats.map(({ name, about }) => `${name}: ${about}`)).to.deep.equal([
      "zone-0: 13 nodes, 2 away",
      "zone-1: 14 nodes",
      "zone-2: 13 nodes",
    ]);
    expect(seats.flatMap(({ nodes }) => nodes)).to.have.length(40);
  });

  it("tells a netsplit in one line: who is not reached, and by whom", () => {
    const side = [3, 4, 9];
    const groups = unreachedGroups({ reportedBy: "node-1", nodes: nodesWith(13, side) });
    expect(groups).to.have.length(1);
    expect(groups[0]!.nodes).to.deep.equal(["node-3", "node-4", "node-9"]);
    expect(groups[0]!.by).to.have.length(10);
  });
});

describe("colours of nodes", () => {
  const nodesIn = (count: number): { zone: string }[] =>
    Array.from({ length: count }, (_, i) => ({ zone: `zone-${i % 3}` }));

  it("are all different as long as there are enough, and those of the zones above", () => {
    expect(new Set(nodeColours(nodesIn(MAX_NODES_APART))).size).to.equal(MAX_NODES_APART);
    const many = nodeColours(nodesIn(40));
    expect(new Set(many).size).to.equal(3);
    expect(many[0]).to.equal(many[3]);
  });
});
