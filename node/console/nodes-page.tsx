import type { AdminCluster, ClusterNode } from "../../common/api/cluster.ts";
import { isDown } from "../../common/api/availability.ts";
import { formatBytes, formatDuration, formatWord } from "../../common/format.ts";
import { NodeChip } from "./node-chip.tsx";
import {
  linkStatus,
  isHealthy,
  nodeColors,
  MAX_DISTINCT_NODES,
  formatState,
  sortUnhealthyFirst,
  findUnreachableGroups,
} from "./nodes.ts";

interface NodeField {
  readonly title: string;
  readonly isNumber?: true;
  /** Returns null if the value is unknown, such as the key count of a node that is down. */
  readonly format: (node: ClusterNode) => string | null;
}

const NODE_FIELDS: readonly NodeField[] = [
  { title: "Keys", isNumber: true, format: ({ report }) => report && report.keys.toLocaleString("en") },
  {
    title: "Tombstones",
    isNumber: true,
    format: ({ report }) => report && report.tombstones.toLocaleString("en"),
  },
  { title: "Data", isNumber: true, format: ({ report }) => report && formatBytes(report.bytes) },
  { title: "Disk free", isNumber: true, format: ({ report }) => report && formatBytes(report.freeBytes) },
  { title: "Pending hints", isNumber: true, format: (node) => node.pendingHints.toLocaleString("en") },
  {
    title: "Uptime",
    isNumber: true,
    format: ({ report }) => report && formatDuration(report.uptimeSeconds * 1_000),
  },
  { title: "Zone", format: ({ zone }) => zone || "none" },
  { title: "Version", format: ({ version }) => version || null },
  { title: "HTTP address", format: ({ clientAddress }) => clientAddress || null },
];

/** The Nodes page: the state of each node and the connectivity between them. */
export function NodesPage({ cluster }: { readonly cluster: AdminCluster }) {
  const { nodes } = cluster;
  const colors = new Map(nodeColors(nodes).map((color, i) => [nodes[i]!.id, color]));
  return (
    <main class="nodes-page">
      {nodes.length <= MAX_DISTINCT_NODES ? (
        <>
          <div class="cards">
            {nodes.map((node) => (
              <NodeCard key={node.id} node={node} color={colors.get(node.id)} />
            ))}
          </div>
          <ConnectivityMatrix cluster={cluster} colors={colors} />
        </>
      ) : (
        <>
          <UnreachableList cluster={cluster} />
          <NodeTable nodes={sortUnhealthyFirst(nodes)} colors={colors} />
        </>
      )}
    </main>
  );
}

export type ColorMap = ReadonlyMap<string, string>;

function NodeCard({ node, color }: { readonly node: ClusterNode; readonly color: string | undefined }) {
  return (
    <article class={`card ${isDown(node) ? "node-down" : ""}`}>
      <header>
        <h2>
          <NodeChip name={node.name} color={color} />
        </h2>
        <span class={isHealthy(node) ? "state" : "state warning"}>{formatState(node)}</span>
      </header>
      {isDown(node) && node.downSince !== null && (
        <p class="note">down since {new Date(node.downSince).toLocaleString()}</p>
      )}
      {node.forgotten && <p class="note">It owns its partitions until it is replaced or removed.</p>}
      {node.departed && <p class="note">It has left the ring, but may still hold data.</p>}
      {node.stateReason !== "" && <p class="note">{node.stateReason}</p>}
      <dl>
        {NODE_FIELDS.map(({ title, format }) => {
          const value = format(node);
          return value === null ? null : (
            <div key={title}>
              <dt>{title}</dt>
              <dd>{value}</dd>
            </div>
          );
        })}
      </dl>
    </article>
  );
}

/** The compact alternative to cards, for large clusters. */
function NodeTable({ nodes, colors }: { readonly nodes: readonly ClusterNode[]; readonly colors: ColorMap }) {
  return (
    <div class="scroll" tabIndex={0}>
      <table class="dense">
        <thead>
          <tr>
            <th scope="col">Node</th>
            <th scope="col">State</th>
            {NODE_FIELDS.map(({ title, isNumber }) => (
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
                <NodeChip name={node.name} color={colors.get(node.id)} />
              </th>
              <td class={isHealthy(node) ? "" : "warning"} title={node.stateReason}>
                {formatState(node)}
              </td>
              {NODE_FIELDS.map(({ title, isNumber, format }) => (
                <td key={title} class={isNumber && "number"}>
                  {format(node) ?? "–"}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

const MAX_LISTED_NAMES = 12;

/** A matrix of how each node sees every other node, which shows a network partition at a glance. */
function ConnectivityMatrix({
  cluster: { reportedBy, nodes },
  colors,
}: {
  readonly cluster: AdminCluster;
  readonly colors: ColorMap;
}) {
  // Group the nodes by side, so that a network partition appears as two blocks.
  const sorted = nodes.toSorted((a, b) => Number(isDown(a)) - Number(isDown(b)));
  const chip = (id: string, name: string) => <NodeChip name={name} color={colors.get(id)} />;
  return (
    <section class="card">
      <h2>Connectivity</h2>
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
                {sorted.map((to) => {
                  const status = linkStatus(reportedBy, from, to);
                  return (
                    <td key={to.id} class={status}>
                      {status && formatWord(status)}
                    </td>
                  );
                })}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <p class="note">
        Each row shows how one node sees the others. The view from a node that is down is unknown.
      </p>
    </section>
  );
}

/** The alternative to the matrix for large clusters: lists only the unreachable nodes. */
function UnreachableList({ cluster }: { readonly cluster: AdminCluster }) {
  const groups = findUnreachableGroups(cluster);
  const liveNames = cluster.nodes.filter((node) => !isDown(node)).map(({ name }) => name);
  return (
    <section class="card">
      <h2>{groups.length === 0 ? "All nodes can reach each other" : "Unreachable nodes"}</h2>
      {groups.map(({ nodes, unreachableFrom }) => {
        const others = liveNames.filter((name) => !nodes.includes(name));
        return (
          <p key={unreachableFrom.join()}>
            <strong>{formatNames(nodes)}</strong> {nodes.length === 1 ? "is" : "are"} unreachable from{" "}
            {unreachableFrom.length >= others.length
              ? `all ${others.length} other nodes`
              : formatNames(unreachableFrom)}
            .
          </p>
        );
      })}
    </section>
  );
}

function formatNames(names: readonly string[]): string {
  const more = names.length - MAX_LISTED_NAMES;
  return names.slice(0, MAX_LISTED_NAMES).join(", ") + (more > 0 ? ` and ${more} more` : "");
}
