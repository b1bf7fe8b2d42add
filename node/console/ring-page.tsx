import { useState } from "preact/hooks";
import type { AdminPreferenceList } from "../../common/api/admin.ts";
import type { AdminCluster, ClusterNode } from "../../common/api/cluster.ts";
import { ask } from "./ask.tsx";
import { NodeChip } from "./node-chip.tsx";
import { isWell, nodeColours, MAX_NODES_APART, stateShown, troubledFirst } from "./nodes.ts";
import { RingChanges } from "./ring-changes.tsx";
import { type Place, RingPicture } from "./ring-picture.tsx";

interface RingPageProps {
  readonly cluster: AdminCluster;
  readonly owners: readonly (readonly number[])[];
}

/** The Ring page: which node owns which partitions. */
export function RingPage({ cluster, owners }: RingPageProps) {
  const [place, setPlace] = useState<Place>();
  const [chosen, setChosen] = useState<string>();
  const { ring, nodes } = cluster;
  if (ring === null) return <p class="empty">Without a ring there is nothing to show yet.</p>;
  const choose = (id: string): void => setChosen(id === chosen ? undefined : id);
  return (
    <main class="ring-page">
      <figure>
        <RingPicture {...{ nodes, ring, owners, place, chosen, choose }} />
        <figcaption class="note">
          Each step around the ring is a partition. The outer band shows its first owner, the inner ones the
          next. Faint: that node is away.
          {cluster.verdict.findings.some(({ code }) => code === "quorum_lost") &&
            " Red, inside: reads fail there."}
        </figcaption>
      </figure>
      <div class="side">
        <KeyFinder cluster={cluster} found={place} setFound={setPlace} />
        <section class="card">
          <h2>Who has what?</h2>
          <OwnerTable {...{ nodes, owners, chosen, choose }} />
          <p class="note">
            {ring.partitions} partitions with {ring.replicas} copies each. A read asks {ring.readQuorum} of
            them, a write {ring.writeQuorum}. Epoch {ring.epoch}.
          </p>
        </section>
        <RingChanges cluster={cluster} chosen={chosen} />
      </div>
    </main>
  );
}

interface OwnerTableProps {
  readonly nodes: readonly ClusterNode[];
  readonly owners: readonly (readonly number[])[];
  readonly chosen: string | undefined;
  readonly choose: (id: string) => void;
}

/** The diagram's information as a table. Selecting a node here highlights it in the diagram. */
function OwnerTable({ nodes, owners, chosen, choose }: OwnerTableProps) {
  const colours = nodeColours(nodes);
  const rows = nodes.length <= MAX_NODES_APART ? nodes : troubledFirst(nodes);
  return (
    <div class="scroll rows">
      <table>
        <thead>
          <tr>
            <th scope="col">Node</th>
            <th scope="col">State</th>
            <th scope="col" class="number">
              Writes wait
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
              <tr key={node.id} class={node.id === chosen ? "chosen" : ""}>
                <th scope="row">
                  <button type="button" aria-pressed={node.id === chosen} onClick={() => choose(node.id)}>
                    <NodeChip name={node.name} colour={colours[i]} />
                  </button>
                </th>
                <td class={isWell(node) ? "" : "trouble"}>{stateShown(node)}</td>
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
  readonly found: Place | undefined;
  readonly setFound: (place: Place | undefined) => void;
}

function KeyFinder({ cluster, found, setFound }: KeyFinderProps) {
  const [bucket, setBucket] = useState("carts");
  const [key, setKey] = useState("");
  const [problem, setProblem] = useState("");
  const find = async (event: Event): Promise<void> => {
    event.preventDefault();
    const path = `/admin/v1/preference-list/${encodeURIComponent(bucket)}/${encodeURIComponent(key)}`;
    const list = await ask<AdminPreferenceList>(path);
    setProblem("error" in list ? list.error : "");
    setFound(
      "error" in list
        ? undefined
        : {
            partition: list.partition,
            turn: Number.parseInt(list.position.slice(0, 8), 16) / 2 ** 32,
            owners: list.owners.map(({ id }) => id),
          },
    );
  };
  const colours = nodeColours(cluster.nodes);
  return (
    <section class="card">
      <h2>Where is a key?</h2>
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
        <button type="submit">Show</button>
      </form>
      <p role="status">
        {problem !== "" && <span class="trouble">{problem}</span>}
        {found !== undefined && (
          <>
            Partition {found.partition}, kept by{" "}
            {found.owners.map((id) => {
              const i = cluster.nodes.findIndex((node) => node.id === id);
              return <NodeChip key={id} name={cluster.nodes[i]?.name ?? id} colour={colours[i]} />;
            })}
          </>
        )}
      </p>
    </section>
  );
}
