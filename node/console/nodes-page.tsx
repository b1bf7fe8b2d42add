import { shownBytes } from "../contract/byte-text.ts";
import type { AdminCluster, ClusterNode } from "../contract/cluster-types.ts";
import { isAway } from "../contract/cluster-verdict.ts";
import { shownDuration } from "../contract/duration-text.ts";
import { NodeChip } from "./node-chip.tsx";
import { nodeColours, NODES_APART_MAX } from "./node-colours.ts";
import { isWell, stateShown, troubledFirst } from "./node-state.ts";
import { ReachTable, UnreachedList } from "./reach-view.tsx";

interface Fact {
  readonly title: string;
  readonly isNumber?: true;
  /** Null if nobody knows, such as the keys of a node that is away. */
  readonly of: (node: ClusterNode) => string | null;
}

const FACTS: readonly Fact[] = [
  { title: "Keys", isNumber: true, of: ({ report }) => report && report.keys.toLocaleString("en") },
  { title: "Data", isNumber: true, of: ({ report }) => report && shownBytes(report.bytes) },
  { title: "Disk free", isNumber: true, of: ({ report }) => report && shownBytes(report.freeBytes) },
  { title: "Writes wait for it", isNumber: true, of: (node) => node.writesWaiting.toLocaleString("en") },
  {
    title: "Up for",
    isNumber: true,
    of: ({ report }) => report && shownDuration(report.uptimeSeconds * 1_000),
  },
  { title: "Zone", of: ({ zone }) => zone || "none" },
  { title: "Version", of: ({ version }) => version || null },
  { title: "Clients", of: ({ clientAddress }) => clientAddress || null },
];

/** How is each one? */
export function NodesPage({ cluster }: { readonly cluster: AdminCluster }) {
  const { nodes } = cluster;
  const colours = new Map(nodeColours(nodes).map((colour, i) => [nodes[i]!.id, colour]));
  return (
    <main class="nodes-page">
      {nodes.length <= NODES_APART_MAX ? (
        <>
          <div class="cards">
            {nodes.map((node) => (
              <NodeCard key={node.id} node={node} colour={colours.get(node.id)} />
            ))}
          </div>
          <ReachTable cluster={cluster} colours={colours} />
        </>
      ) : (
        <>
          <UnreachedList cluster={cluster} />
          <NodeTable nodes={troubledFirst(nodes)} colours={colours} />
        </>
      )}
    </main>
  );
}

export type Colours = ReadonlyMap<string, string>;

function NodeCard({ node, colour }: { readonly node: ClusterNode; readonly colour: string | undefined }) {
  return (
    <article class={`card ${isAway(node) ? "away" : ""}`}>
      <header>
        <h2>
          <NodeChip name={node.name} colour={colour} />
        </h2>
        <span class={isWell(node) ? "state" : "state trouble"}>{stateShown(node)}</span>
      </header>
      {isAway(node) && node.downSince !== null && (
        <p class="note">since {new Date(node.downSince).toLocaleString()}</p>
      )}
      {node.stateReason !== "" && <p class="note">{node.stateReason}</p>}
      <dl>
        {FACTS.map(({ title, of }) => {
          const known = of(node);
          return known === null ? null : (
            <div key={title}>
              <dt>{title}</dt>
              <dd>{known}</dd>
            </div>
          );
        })}
      </dl>
    </article>
  );
}

/** Forty cards would be a long way to the last one. */
function NodeTable({
  nodes,
  colours,
}: {
  readonly nodes: readonly ClusterNode[];
  readonly colours: Colours;
}) {
  return (
    <div class="scroll" tabIndex={0}>
      <table class="dense">
        <thead>
          <tr>
            <th scope="col">Node</th>
            <th scope="col">State</th>
            {FACTS.map(({ title, isNumber }) => (
              <th key={title} scope="col" class={isNumber && "number"}>
                {title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {nodes.map((node) => (
            <tr key={node.id}>
              <th scope="row">
                <NodeChip name={node.name} colour={colours.get(node.id)} />
              </th>
              <td class={isWell(node) ? "" : "trouble"} title={node.stateReason}>
                {stateShown(node)}
              </td>
              {FACTS.map(({ title, isNumber, of }) => (
                <td key={title} class={isNumber && "number"}>
                  {of(node) ?? "–"}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
