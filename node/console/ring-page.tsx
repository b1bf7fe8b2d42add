import { useState } from "preact/hooks";
import type { AdminCluster, ClusterNode } from "../../common/api/cluster.ts";
import { callAdmin } from "./api.tsx";
import { NodeChip } from "./node-chip.tsx";
import { isHealthy, nodeColors, MAX_DISTINCT_NODES, formatState, sortUnhealthyFirst } from "./nodes.ts";
import { RingChanges } from "./ring-changes.tsx";
import { type KeyLocation, RingDiagram } from "./ring-diagram.tsx";

interface RingPageProps {
  readonly cluster: AdminCluster;
  readonly owners: readonly (readonly number[])[];
}

/** Unlike its owners, the position of a key never changes. */
type KeyPosition = Omit<KeyLocation, "owners">;

/** The Ring page: which node owns which partitions. */
export function RingPage({ cluster, owners }: RingPageProps) {
  const [position, setPosition] = useState<KeyPosition>();
  const [selected, setSelected] = useState<string>();
  const { ring, nodes } = cluster;
  if (ring === null) return <p class="empty">There is no ring to show yet.</p>;
  const location = position && { ...position, owners: owners[position.partition]!.map((i) => nodes[i]!.id) };
  const onSelect = (id: string): void => setSelected(id === selected ? undefined : id);
  return (
    <main class="ring-page">
      <figure>
        <RingDiagram {...{ nodes, ring, owners, location, selected, onSelect }} />
        <figcaption class="note">
          Each segment of the ring is a partition. The outer band shows its first owner and the inner bands
          the following owners. Faded segments belong to nodes that are down
          {selected !== undefined && " or not selected"}.
          {cluster.health.issues.some(({ code }) => code === "quorum_lost") &&
            " Red marks on the inside show where reads fail."}
        </figcaption>
      </figure>
      <div class="side">
        <KeyFinder cluster={cluster} location={location} setPosition={setPosition} />
        <section class="card">
          <h2>Ownership</h2>
          <OwnerTable {...{ nodes, owners, selected, onSelect }} />
          <p class="note">
            {ring.members} {ring.members === 1 ? "member" : "members"}; {ring.partitions} partitions with{" "}
            {ring.replicas} replicas each; R = {ring.readQuorum}, W = {ring.writeQuorum}; epoch {ring.epoch}.
          </p>
        </section>
        <RingChanges cluster={cluster} selected={selected} />
      </div>
    </main>
  );
}

interface OwnerTableProps {
  readonly nodes: readonly ClusterNode[];
  readonly owners: readonly (readonly number[])[];
  readonly selected: string | undefined;
  readonly onSelect: (id: string) => void;
}

/** The diagram's information as a table. Selecting a node here highlights it in the diagram. */
function OwnerTable({ nodes, owners, selected, onSelect }: OwnerTableProps) {
  const colors = nodeColors(nodes);
  const rows = nodes.length <= MAX_DISTINCT_NODES ? nodes : sortUnhealthyFirst(nodes);
  return (
    <div class="scroll rows">
      <table>
        <thead>
          <tr>
            <th scope="col">Node</th>
            <th scope="col">State</th>
            <th scope="col" class="number">
              Pending hints
            </th>
            <th scope="col" class="number">
              Keys
            </th>
            <th scope="col" class="number">
              Partitions
            </th>
          </tr>
        </thead>
        <tbody>
          {rows.map((node) => {
            const i = nodes.indexOf(node);
            return (
              <tr key={node.id} class={node.id === selected ? "selected" : ""}>
                <th scope="row">
                  <button type="button" aria-pressed={node.id === selected} onClick={() => onSelect(node.id)}>
                    <NodeChip name={node.name} color={colors[i]} />
                  </button>
                </th>
                <td class={isHealthy(node) ? "wrap" : "wrap warning"}>{formatState(node)}</td>
                <td class="number">{node.pendingHints.toLocaleString("en")}</td>
                <td class="number">{node.report?.keys.toLocaleString("en") ?? "–"}</td>
                <td class="number">{owners.filter((indexes) => indexes.includes(i)).length}</td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </div>
  );
}

interface KeyFinderProps {
  readonly cluster: AdminCluster;
  readonly location: KeyLocation | undefined;
  readonly setPosition: (position: KeyPosition | undefined) => void;
}

function KeyFinder({ cluster, location, setPosition }: KeyFinderProps) {
  const [bucket, setBucket] = useState("carts");
  const [key, setKey] = useState("");
  const [error, setError] = useState("");
  const find = async (event: Event): Promise<void> => {
    event.preventDefault();
    const path = `${encodeURIComponent(bucket)}/${encodeURIComponent(key)}`;
    const list = await callAdmin("preferenceList", { key: path });
    setError("error" in list ? list.error : "");
    setPosition(
      "error" in list
        ? undefined
        : {
            partition: list.partition,
            turn: Number.parseInt(list.position.slice(0, 8), 16) / 2 ** 32,
          },
    );
  };
  const colors = nodeColors(cluster.nodes);
  return (
    <section class="card">
      <h2>Locate a key</h2>
      <form onSubmit={(event) => void find(event)}>
        <label>
          Bucket
          <input value={bucket} onInput={({ currentTarget }) => setBucket(currentTarget.value)} required />
        </label>
        <label>
          Key
          <input
            value={key}
            onInput={({ currentTarget }) => setKey(currentTarget.value)}
            placeholder="bob"
            required
          />
        </label>
        <button type="submit">Locate</button>
      </form>
      <p role="status">
        {error !== "" && <span class="warning">{error}</span>}
        {location !== undefined && (
          <>
            Partition {location.partition}, stored on{" "}
            {location.owners.map((id) => {
              const i = cluster.nodes.findIndex((node) => node.id === id);
              return <NodeChip key={id} name={cluster.nodes[i]?.name ?? id} color={colors[i]} />;
            })}
          </>
        )}
      </p>
    </section>
  );
}
