import { expect } from "chai";
import type { ClusterNode } from "../../../../common/api/cluster.ts";
import {
  nodeColors,
  MAX_DISTINCT_NODES,
  formatState,
  sortUnhealthyFirst,
  findUnreachableGroups,
} from "../../../../node/console/nodes.ts";
import { buildMarkers } from "../../../../node/console/ring-geometry.ts";
import { SERVING_NODE } from "../../common/api/serving-node.ts";

/** Nodes 1, 2, … in three zones. Those listed in `down` are marked down by all the others. */
function makeNodes(count: number, down: readonly number[]): ClusterNode[] {
  const nameOf = (n: number): string => `node-${n}`;
  const numbers = Array.from({ length: count }, (_, i) => i + 1);
  const upNames = numbers.filter((n) => !down.includes(n)).map(nameOf);
  return numbers.map((n) => ({
    ...SERVING_NODE,
    name: nameOf(n),
    id: String(n),
    zone: `zone-${n % 3}`,
    ...(down.includes(n) && {
      responded: false,
      state: "" as const,
      status: "down" as const,
      suspectedBy: upNames.slice(1),
      report: null,
    }),
  }));
}

describe("the console with many nodes", () => {
  it("sorts unhealthy nodes first", () => {
    const sorted = sortUnhealthyFirst(makeNodes(40, [7, 30]));
    expect(sorted.slice(0, 3).map(({ name }) => name)).to.deep.equal(["node-7", "node-30", "node-1"]);
    expect(sorted.slice(0, 3).map(formatState)).to.deep.equal(["Down", "Down", "Serving"]);
  });

  it("shows one ring marker per zone instead of per node", () => {
    expect(buildMarkers(makeNodes(12, [])).map(({ name }) => name)).to.have.length(12);
    const markers = buildMarkers(makeNodes(40, [3, 6]));
    expect(markers.map(({ name, caption }) => `${name}: ${caption}`)).to.deep.equal([
      "zone-0: 13 nodes, 2 down",
      "zone-1: 14 nodes",
      "zone-2: 13 nodes",
    ]);
    expect(markers.flatMap(({ nodes }) => nodes)).to.have.length(40);
  });

  it("summarizes a network partition as one group of unreachable nodes", () => {
    const side = [3, 4, 9];
    const groups = findUnreachableGroups({ reportedBy: "node-1", nodes: makeNodes(13, side) });
    expect(groups).to.have.length(1);
    expect(groups[0]!.nodes).to.deep.equal(["node-3", "node-4", "node-9"]);
    expect(groups[0]!.unreachableFrom).to.have.length(10);
  });
});

describe("the label of a node", () => {
  it("tells forgotten and departed nodes from members that are down", () => {
    const down = makeNodes(1, [1])[0]!;
    expect(formatState({ ...down, forgotten: true })).to.equal("Forgotten");
    expect(formatState({ ...down, membership: "none", departed: true })).to.equal("Down, departed");
  });
});

describe("node colors", () => {
  const nodesIn = (count: number): { zone: string }[] =>
    Array.from({ length: count }, (_, i) => ({ zone: `zone-${i % 3}` }));

  it("are distinct while the palette suffices, and per zone beyond that", () => {
    expect(new Set(nodeColors(nodesIn(MAX_DISTINCT_NODES))).size).to.equal(MAX_DISTINCT_NODES);
    const many = nodeColors(nodesIn(40));
    expect(new Set(many).size).to.equal(3);
    expect(many[0]).to.equal(many[3]);
  });
});
