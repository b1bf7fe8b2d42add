import type { AdminCluster, ClusterNode } from "../../common/api/cluster.ts";
import { isAway } from "../../common/api/health.ts";
import { formatBytes, shownDuration } from "../../common/format.ts";
import { NodeChip } from "./node-chip.tsx";
import {
  beliefOf,
  isWell,
  nodeColours,
  MAX_NODES_APART,
  stateShown,
  troubledFirst,
  unreachedGroups,
} from "./nodes.ts";

interface Fact {
  readonly title: string;
  readonly isNumber?: true;
  /** Returns null if the value is unknown, such as the key count of a node that is down. */
  readonly of: (node: ClusterNode) => string | null;
}

const FACTS: readonly Fact[] = [
  { title: "Keys", isNumber: true, of: ({ report }) => report && report.keys.toLocaleString("en") },
  { title: "Data", isNumber: true, of: ({ report }) => report && formatBytes(report.bytes) },
  { title: "Disk free", isNumber: true, of: ({ report }) => report && formatBytes(report.freeBytes) },
  { title: "Writes wait for it", isNumber: true, of: (node) => node.pendingHints.toLocaleString("en") },
  {
    title: "Up for",
    isNumber: true,
    of: ({ report }) => report && shownDuration(report.uptimeSeconds * 1_000),
  },
  { title: "Zone", of: ({ zone }) => zone || "none" },
  { title: "Version", of: ({ version }) => version || null },
  { title: "Clients", of: ({ clientAddress }) => clientAddress || null },
];

/** The Nodes page: the state of each node and the connectivity between them. */
export function NodesPage({ cluster }: { readonly cluster: AdminCluster }) {
  const { nodes } = cluster;
  const colours = new Map(nodeColours(nodes).map((colour, i) => [nodes[i]!.id, colour]));
  return (
    <main class="nodes-page">
      {nodes.length <= MAX_NODES_APART ? (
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

/** The compact alternative to cards, for large clusters. */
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

const MAX_NAMED = 12;

/** A matrix of how each node sees every other node, which shows a network partition at a glance. */
function ReachTable({
  cluster: { reportedBy, nodes },
  colours,
}: {
  readonly cluster: AdminCluster;
  readonly colours: Colours;
}) {
  // Group the nodes by side, so that a network partition appears as two blocks.
  const sorted = nodes.toSorted((a, b) => Number(isAway(a)) - Number(isAway(b)));
  const chip = (id: string, name: string) => <NodeChip name={name} colour={colours.get(id)} />;
  return (
    <section class="card">
      <h2>Who reaches whom?</h2>
      <div class="scroll" tabIndex={0}>
        <table class="matrix">
          <thead>
            <tr>
              <td />
              {sorted.map(({ id, name }) => (
                <th key={id} scope="col">
                  {chip(id, name)}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {sorted.map((from) => (
              <tr key={from.id}>
                <th scope="row">{chip(from.id, from.name)}</th>
                {sorted.map((of) => {
                  const belief = beliefOf(reportedBy, from, of);
                  return (
                    <td key={of.id} class={belief}>
                      {belief}
                    </td>
                  );
                })}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <p class="note">As {reportedBy} has heard it. A node that is away can tell it nothing.</p>
    </section>
  );
}

/** The alternative to the matrix for large clusters: lists only the unreachable nodes. */
function UnreachedList({ cluster }: { readonly cluster: AdminCluster }) {
  const groups = unreachedGroups(cluster);
  const present = cluster.nodes.filter((node) => !isAway(node)).map(({ name }) => name);
  return (
    <section class="card">
      <h2>
        {groups.length === 0 ? "Every node reaches every other one" : "Which nodes do not reach each other?"}
      </h2>
      {groups.map(({ nodes, by }) => {
        const others = present.filter((name) => !nodes.includes(name));
        return (
          <p key={by.join()}>
            <strong>{named(nodes)}</strong> {nodes.length === 1 ? "is" : "are"} not reached by{" "}
            {by.length >= others.length ? `any of the ${others.length} other nodes` : named(by)}.
          </p>
        );
      })}
    </section>
  );
}

function named(names: readonly string[]): string {
  const more = names.length - MAX_NAMED;
  return names.slice(0, MAX_NAMED).join(", ") + (more > 0 ? ` and ${more} more` : "");
}
