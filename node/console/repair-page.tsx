import { useEffect, useRef, useState } from "preact/hooks";
import type { AdminStatus } from "../../common/api/admin.ts";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { isAway } from "../../common/api/health.ts";
import { shownDuration } from "../../common/format.ts";
import { act, ask, isSignedIn } from "./ask.tsx";
import { NodeChip } from "./node-chip.tsx";
import { nodeColours, MAX_NODES_APART } from "./nodes.ts";
import { type PairComparison, pairComparisons } from "./pair-comparisons.ts";

const POLL_MS = 5_000;
/**
 * Querying more nodes would overload the page and the forwarding node. `dynamokv doctor` covers all of them.
 */
const MAX_ASKED = 40;
const MAX_PAIRS_SHOWN = 30;
/** A pair counts as in sync for this long. Anti-entropy runs about once a minute. */
const EQUAL_MS = 10 * 60_000;

/** The Repair page: hinted handoff, tombstone GC and anti-entropy. */
export function RepairPage({ cluster }: { readonly cluster: AdminCluster }) {
  const { nodes } = cluster;
  const statuses = useStatuses(nodes.flatMap(({ id, answered }) => (answered ? [id] : [])));
  const colours = nodeColours(nodes);
  const chip = (id: string) => {
    const i = nodes.findIndex((node) => node.id === id);
    return <NodeChip name={nodes[i]?.name ?? id.slice(0, 8)} colour={colours[i]} />;
  };
  const pairs = pairComparisons(statuses);
  // Skip pairs with a node that is down. They cannot sync, and the health banner already reports the node.
  const away = new Set(nodes.filter(isAway).map(({ id }) => id));
  const present = pairs.filter((pair) => !pair.nodes.some((id) => away.has(id)));
  const equal = present.filter(isEqual).length;
  const notable = present.filter((pair) => !isEqual(pair) || pair.last.outcome !== "equal");
  return (
    <main class="repair-page">
      <Waiting cluster={cluster} chip={chip} />
      <Forgetting statuses={statuses} chip={chip} />
      <section class="card wide">
        <h2>
          {present.length === 0
            ? "No two nodes have compared their copies yet"
            : `${equal} of ${present.length} pairs of nodes were equal in the last ten minutes`}
        </h2>
        <p class="note">
          Two nodes that keep the same keys compare them every minute, and copy what differs.
        </p>
        <CompareNow />
        {nodes.length <= MAX_NODES_APART && pairs.length > 0 && (
          <PairMatrix ids={nodes.map(({ id }) => id)} pairs={pairs} away={away} chip={chip} />
        )}
        {notable.length > 0 && <PairTable pairs={notable.slice(0, MAX_PAIRS_SHOWN)} chip={chip} />}
        {notable.length > MAX_PAIRS_SHOWN && (
          <p class="note">
            Those that were equal longest ago. <code>dynamokv doctor</code> lists all.
          </p>
        )}
      </section>
    </main>
  );
}

type Chip = (id: string) => preact.JSX.Element;

function isEqual({ lastSyncAgeMs }: PairComparison): boolean {
  return lastSyncAgeMs !== null && lastSyncAgeMs < EQUAL_MS;
}

/** A matrix of the time since each pair of nodes was last in sync. */
function PairMatrix({
  ids,
  pairs,
  away,
  chip,
}: {
  ids: readonly string[];
  pairs: readonly PairComparison[];
  away: ReadonlySet<string>;
  chip: Chip;
}) {
  const found = new Map(pairs.map((pair) => [pair.nodes.join(), pair]));
  return (
    <div class="scroll" tabIndex={0}>
      <table class="matrix">
        <thead>
          <tr>
            <td />
            {ids.map((id) => (
              <th key={id} scope="col">
                {chip(id)}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {ids.map((id) => (
            <tr key={id}>
              <th scope="row">{chip(id)}</th>
              {ids.map((other) => {
                const pair = found.get([id, other].toSorted().join());
                if (pair === undefined) return <td key={other} />;
                return (
                  <td
                    key={other}
                    class={away.has(id) || away.has(other) ? "unknown" : isEqual(pair) ? "well" : "down"}
                  >
                    {pair.lastSyncAgeMs === null ? "not yet" : shownDuration(pair.lastSyncAgeMs)}
                  </td>
                );
              })}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

/** Lists the pairs that were not in sync at their last exchange. */
function PairTable({ pairs, chip }: { readonly pairs: readonly PairComparison[]; readonly chip: Chip }) {
  return (
    <div class="scroll" tabIndex={0}>
      <table>
        <thead>
          <tr>
            <th scope="col">Nodes</th>
            <th scope="col">Last equal</th>
            <th scope="col">Last comparison</th>
            <th scope="col" class="number">
              Keys copied
            </th>
          </tr>
        </thead>
        <tbody>
          {pairs.map((pair) => {
            const { nodes, last, lastSyncAgeMs } = pair;
            return (
              <tr key={nodes.join()}>
                <th scope="row">
                  {chip(nodes[0])}
                  {chip(nodes[1])}
                </th>
                <td class={isEqual(pair) ? "" : "trouble"}>
                  {lastSyncAgeMs === null ? "not since start" : `${shownDuration(lastSyncAgeMs)} ago`}
                </td>
                <td class={last.outcome === "failed" ? "trouble" : ""}>
                  {last.outcome}, {shownDuration(last.ageMs)} ago{last.reason !== "" && `: ${last.reason}`}
                </td>
                <td class="number">{last.recordsMoved}</td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </div>
  );
}

/** Shows each node's pending hints and the partitions that it still has to recover. */
function Waiting({ cluster, chip }: { readonly cluster: AdminCluster; readonly chip: Chip }) {
  /** The peak number of pending hints since the page was opened, which scales the progress bar. */
  const most = useRef(new Map<string, number>());
  const rows = cluster.nodes.flatMap(({ id, pendingHints, report }) => {
    const peak = Math.max(pendingHints, most.current.get(id) ?? 0);
    most.current.set(id, peak);
    const partitionsRemaining = report?.partitionsRemaining ?? 0;
    return peak === 0 && partitionsRemaining === 0 ? [] : [{ id, pendingHints, peak, partitionsRemaining }];
  });
  return (
    <section class="card">
      <h2>Writes that wait for a node</h2>
      {rows.length === 0 && <p>None. Every node has had all writes that were meant for it.</p>}
      {rows.map(({ id, pendingHints, peak, partitionsRemaining }) => (
        <div key={id} class="waits">
          {chip(id)}
          {peak > 0 && (
            <progress max={peak} value={peak - pendingHints} aria-label="Writes that it has had" />
          )}
          <span class="number">
            {pendingHints === 0 ? "has all" : `${pendingHints.toLocaleString("en")} left`}
            {partitionsRemaining > 0 && `, ${partitionsRemaining} partitions to copy back`}
          </span>
        </div>
      ))}
    </section>
  );
}

/** Shows the state of tombstone GC, which needs the agreement of all nodes. */
function Forgetting({ statuses, chip }: { readonly statuses: readonly AdminStatus[]; readonly chip: Chip }) {
  const rounds = statuses.flatMap(({ seals }) => seals.lastRound ?? []).toSorted((a, b) => a.ageMs - b.ageMs);
  const tombstones = statuses.reduce((sum, status) => sum + status.tombstones, 0);
  const [last] = rounds;
  return (
    <section class="card">
      <h2>Deleted keys</h2>
      <p>
        {tombstones === 0
          ? "None takes space any longer."
          : `${tombstones} copies of deleted keys take space.`}
      </p>
      {last === undefined && <p class="note">The nodes have not agreed on what to forget yet.</p>}
      {last?.outcome === "sealed" && (
        <p class="note">
          {shownDuration(last.ageMs)} ago, the nodes agreed to forget {last.sealed}.
        </p>
      )}
      {last !== undefined && last.outcome !== "sealed" && (
        <p class="note">
          They stay for now: {last.node === "" ? "the ring" : chip(last.node)}{" "}
          {ROUNDS[last.outcome] ?? last.outcome}.
        </p>
      )}
    </section>
  );
}

const ROUNDS: Readonly<Record<string, string>> = {
  changing: "is changing",
  silent: "did not answer",
  recovering: "is recovering",
  unsteady: "was blocked or has restarted",
  ring_mismatch: "has another ring",
  declined: "could not take part",
  malformed: "gave an answer that nobody could read",
};

function CompareNow() {
  const [said, setSaid] = useState("");
  const begin = async (): Promise<void> => {
    const answer = await act<{ nodes: readonly string[] }>("/admin/v1/anti-entropy?all=true");
    setSaid("error" in answer ? answer.error : `${answer.nodes.length} nodes compare their copies now.`);
  };
  if (!isSignedIn())
    return (
      <p class="note">
        To let them do so now, sign in with the address that <code>dynamokv console</code> prints.
      </p>
    );
  return (
    <p>
      <button type="button" class="action" onClick={() => void begin()}>
        Compare now
      </button>{" "}
      <span role="status">{said}</span>
    </p>
  );
}

function useStatuses(ids: readonly string[]): readonly AdminStatus[] {
  const [statuses, setStatuses] = useState<readonly AdminStatus[]>([]);
  useEffect(() => {
    const look = async (): Promise<void> => {
      if (document.hidden) return;
      const asked = ids.slice(0, MAX_ASKED);
      const answers = await Promise.all(asked.map((id) => ask<AdminStatus>(`/admin/v1/status?node=${id}`)));
      setStatuses(answers.flatMap((answer) => ("error" in answer ? [] : [answer])));
    };
    void look();
    const timer = setInterval(() => void look(), POLL_MS);
    return () => clearInterval(timer);
  }, [ids.join()]);
  return statuses;
}
