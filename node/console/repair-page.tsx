import { useEffect, useRef, useState } from "preact/hooks";
import type { AdminStatus } from "../../common/api/admin.ts";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { isDown } from "../../common/api/availability.ts";
import { formatDuration, formatWord } from "../../common/format.ts";
import { callAdmin } from "./api.tsx";
import { ChangeControls } from "./change-controls.tsx";
import { NodeChip } from "./node-chip.tsx";
import { nodeColors, MAX_DISTINCT_NODES } from "./nodes.ts";
import { type PairComparison, pairComparisons } from "./pair-comparisons.ts";
import { useAction } from "./use-action.tsx";

const POLL_MS = 5_000;
/**
 * Querying more nodes would overload the page and the forwarding node. `dynamokv doctor` covers all of them.
 */
const MAX_QUERIED_NODES = 40;
const MAX_VISIBLE_PAIRS = 30;
/** A pair counts as in sync for this long. Anti-entropy runs about once a minute. */
const IN_SYNC_WINDOW_MS = 10 * 60_000;

/** The Repair page: hinted handoff, tombstone GC and anti-entropy. */
export function RepairPage({ cluster }: { readonly cluster: AdminCluster }) {
  const { nodes } = cluster;
  const statuses = useStatuses(nodes.flatMap(({ id, responded }) => (responded ? [id] : [])));
  if (statuses === undefined) return <p class="empty">Loading the state of the nodes…</p>;
  const colors = nodeColors(nodes);
  const chip = (id: string) => {
    const i = nodes.findIndex((node) => node.id === id);
    return <NodeChip name={nodes[i]?.name ?? id.slice(0, 8)} color={colors[i]} />;
  };
  const pairs = pairComparisons(statuses);
  // Skip pairs with a node that is down. They cannot sync, and the health banner already reports the node.
  const downIds = new Set(nodes.filter(isDown).map(({ id }) => id));
  const livePairs = pairs.filter((pair) => !pair.nodes.some((id) => downIds.has(id)));
  const inSyncCount = livePairs.filter(isInSync).length;
  const outOfSyncPairs = livePairs.filter((pair) => !isInSync(pair) || pair.last.status !== "in_sync");
  return (
    <main class="repair-page">
      {statuses.length < nodes.length && (
        <p class="wide warning">
          Tombstones and anti-entropy are shown for only {statuses.length} of {nodes.length} nodes.{" "}
          {nodes.length > MAX_QUERIED_NODES
            ? `This page queries at most ${MAX_QUERIED_NODES}.`
            : "The others did not respond."}
        </p>
      )}
      <HandoffCard cluster={cluster} chip={chip} />
      <TombstoneGcCard statuses={statuses} chip={chip} />
      <section class="card wide">
        <h2>Anti-entropy</h2>
        <p>
          {livePairs.length === 0
            ? "No exchange has run yet."
            : `${inSyncCount} of ${livePairs.length} reachable node pairs were in sync within the last ten minutes.`}
        </p>
        <p class="note">
          Nodes that replicate the same keys compare them every minute and repair any differences. The table
          shows when each pair was last in sync.
        </p>
        <ChangeControls purpose="run it now">
          <RunAntiEntropyButton />
        </ChangeControls>
        {nodes.length <= MAX_DISTINCT_NODES && pairs.length > 0 && (
          <PairMatrix ids={nodes.map(({ id }) => id)} pairs={pairs} downIds={downIds} chip={chip} />
        )}
        {outOfSyncPairs.length > 0 && (
          <PairTable pairs={outOfSyncPairs.slice(0, MAX_VISIBLE_PAIRS)} chip={chip} />
        )}
        {outOfSyncPairs.length > MAX_VISIBLE_PAIRS && (
          <p class="note">
            Showing the {MAX_VISIBLE_PAIRS} of {outOfSyncPairs.length} pairs that have been out of sync the
            longest. Run <code>dynamokv doctor</code> to list them all.
          </p>
        )}
      </section>
    </main>
  );
}

type Chip = (id: string) => preact.JSX.Element;

function isInSync({ lastSyncAgeMs }: PairComparison): boolean {
  return lastSyncAgeMs !== null && lastSyncAgeMs < IN_SYNC_WINDOW_MS;
}

/** A matrix of the time since each pair of nodes was last in sync. */
function PairMatrix({
  ids,
  pairs,
  downIds,
  chip,
}: {
  ids: readonly string[];
  pairs: readonly PairComparison[];
  downIds: ReadonlySet<string>;
  chip: Chip;
}) {
  const pairsByKey = new Map(pairs.map((pair) => [pair.nodes.join(), pair]));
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
                const pair = pairsByKey.get([id, other].toSorted().join());
                if (pair === undefined) return <td key={other} />;
                return (
                  <td
                    key={other}
                    class={
                      downIds.has(id) || downIds.has(other) ? "unknown" : isInSync(pair) ? "in-sync" : "down"
                    }
                  >
                    {pair.lastSyncAgeMs === null ? "not yet" : `${formatDuration(pair.lastSyncAgeMs)} ago`}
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
            <th scope="col">Last sync</th>
            <th scope="col">Last exchange</th>
            <th scope="col" class="number">
              Keys repaired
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
                <td class={isInSync(pair) ? "" : "warning"}>
                  {lastSyncAgeMs === null ? "not since startup" : `${formatDuration(lastSyncAgeMs)} ago`}
                </td>
                <td class={last.status === "failed" ? "warning" : ""}>
                  {formatWord(last.status)}, {formatDuration(last.ageMs)} ago
                  {last.reason !== "" && `: ${last.reason}`}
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
function HandoffCard({ cluster, chip }: { readonly cluster: AdminCluster; readonly chip: Chip }) {
  /** The peak number of pending hints since the page was opened, which scales the progress bar. */
  const peaks = useRef(new Map<string, number>());
  const rows = cluster.nodes.flatMap(({ id, pendingHints, report }) => {
    const peak = Math.max(pendingHints, peaks.current.get(id) ?? 0);
    peaks.current.set(id, peak);
    const partitionsRemaining = report?.partitionsRemaining ?? 0;
    return peak === 0 && partitionsRemaining === 0 ? [] : [{ id, pendingHints, peak, partitionsRemaining }];
  });
  return (
    <section class="card">
      <h2>Hinted handoff</h2>
      <p class="note">A hint is a write that another node holds until its owner is reachable again.</p>
      {rows.length === 0 && <p>No hints are pending.</p>}
      {cluster.nodes.some(({ responded }) => !responded) && (
        <p class="note">Hints that are held by a node that does not respond are not counted.</p>
      )}
      {rows.map(({ id, pendingHints, peak, partitionsRemaining }) => (
        <div key={id} class="hint-progress">
          {chip(id)}
          {peak > 0 && <progress max={peak} value={peak - pendingHints} aria-label="Hints delivered" />}
          <span class="number">
            {pendingHints === 0 ? "all delivered" : `${pendingHints.toLocaleString("en")} remaining`}
            {partitionsRemaining > 0 && `, ${partitionsRemaining} partitions to recover`}
          </span>
        </div>
      ))}
    </section>
  );
}

/** Shows the state of tombstone GC, which needs the agreement of all nodes. */
function TombstoneGcCard({
  statuses,
  chip,
}: {
  readonly statuses: readonly AdminStatus[];
  readonly chip: Chip;
}) {
  const rounds = statuses
    .flatMap(({ tombstoneGc }) => tombstoneGc.lastRound ?? [])
    .toSorted((a, b) => a.ageMs - b.ageMs);
  const tombstones = statuses.reduce((sum, status) => sum + status.tombstones, 0);
  const [last] = rounds;
  return (
    <section class="card">
      <h2>Tombstone GC</h2>
      <p class="note">A delete leaves a tombstone, which is purged once no node holds an older version.</p>
      <p>
        {tombstones === 0
          ? "No tombstones are stored."
          : `${tombstones.toLocaleString("en")} tombstones are stored, counting each replica.`}
      </p>
      {last === undefined && <p class="note">No GC round has run yet.</p>}
      {last?.status === "completed" && (
        <p class="note">
          {formatDuration(last.ageMs)} ago, the last GC round collected {last.collected}.
        </p>
      )}
      {last !== undefined && last.status !== "completed" && (
        <p class="note">
          GC is suspended: {last.node === "" ? "the ring" : chip(last.node)}{" "}
          {GC_FAILURE_REASONS[last.status] ?? last.status}.
        </p>
      )}
    </section>
  );
}

const GC_FAILURE_REASONS: Readonly<Record<string, string>> = {
  ring_changing: "is changing",
  timeout: "did not respond",
  recovering: "is recovering",
  interrupted: "restarted, or stalled for too long",
  too_many_hints: "has too many hints or misplaced keys in some partitions",
  ring_mismatch: "has a different ring",
  rejected: "rejected the round",
  invalid_response: "sent an invalid response",
};

function RunAntiEntropyButton() {
  const [message, setMessage] = useState("");
  const start = async (): Promise<void> => {
    const response = await callAdmin("startAntiEntropy");
    setMessage(
      "error" in response ? response.error : `Started anti-entropy on ${response.nodes.length} nodes.`,
    );
  };
  const [isBusy, action] = useAction();
  return (
    <p>
      <button type="button" class="action" disabled={isBusy} onClick={action(start)}>
        Run anti-entropy now
      </button>{" "}
      <span role="status">{message}</span>
    </p>
  );
}

function useStatuses(ids: readonly string[]): readonly AdminStatus[] | undefined {
  const [statuses, setStatuses] = useState<readonly AdminStatus[]>();
  useEffect(() => {
    const poll = async (): Promise<void> => {
      if (document.hidden) return;
      const queriedIds = ids.slice(0, MAX_QUERIED_NODES);
      const responses = await Promise.all(queriedIds.map((id) => callAdmin("status", { node: id })));
      setStatuses(responses.flatMap((response) => ("error" in response ? [] : [response])));
    };
    void poll();
    const timer = setInterval(() => void poll(), POLL_MS);
    return () => clearInterval(timer);
  }, [ids.join()]);
  return statuses;
}
