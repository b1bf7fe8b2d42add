import { useEffect, useState } from "preact/hooks";
import type { AdminCluster, ClusterNode } from "../../common/api/cluster.ts";
import type { AdminHistory, Measured } from "../../common/api/replicas.ts";
import { formatBytes, shownDuration } from "../../common/format.ts";
import { ask } from "./ask.tsx";
import {
  CHART_HEIGHT,
  CHART_WIDTH,
  linePath,
  placeOf,
  type Span,
  spanOf,
  topOf,
  valueAt,
} from "./chart-geometry.ts";
import { NodeChip } from "./node-chip.tsx";
import { nodeColours, MAX_NODES_APART, troubledFirst } from "./nodes.ts";

type Series = Exclude<keyof AdminHistory, "atMs">;

interface Measure {
  readonly series: Series;
  readonly title: string;
  readonly text: (value: number) => string;
  /** The y axis ends at a round multiple of this unit. */
  readonly unit?: number;
}

const CHARTS: readonly Measure[] = [
  { series: "requests", title: "Requests a second", text: plain },
  { series: "p99Ms", title: "Time of a request, p99", text: inMs },
  { series: "p50Ms", title: "Time of a request, p50", text: inMs },
  { series: "errors", title: "Failed requests a second", text: plain },
  { series: "refused", title: "Refused for load, a second", text: plain },
  { series: "commitP99Ms", title: "Time of a commit, p99", text: inMs },
  { series: "waiting", title: "Writes kept for absent nodes", text: plain },
  { series: "siblingsP99", title: "Values of a key, p99", text: plain },
  { series: "freeBytes", title: "Free space on the disk", text: formatBytes, unit: 2 ** 30 },
];

const SHOWN_AT_FIRST = 5;
/** A node takes a sample every ten seconds. */
const POLL_MS = 10_000;

interface Line {
  readonly node: ClusterNode;
  readonly colour: string;
  readonly history: AdminHistory;
}

/** The Metrics page: charts of each node's last hour. */
export function MetricsPage({ cluster }: { readonly cluster: AdminCluster }) {
  const { nodes } = cluster;
  const [chosen, setChosen] = useState(() => shownAtFirst(nodes).map(({ id }) => id));
  const histories = useHistories(
    nodes.flatMap(({ id, answered }) => (answered && chosen.includes(id) ? [id] : [])),
  );
  /** The time under the pointer, which is highlighted in all charts. */
  const [momentMs, setMomentMs] = useState<number>();
  const shown = nodes.filter(({ id }) => chosen.includes(id));
  // Nodes keep their colors from the other pages, unless there are too many to have distinct ones.
  const colours =
    nodes.length <= MAX_NODES_APART
      ? nodeColours(nodes).filter((_, i) => shown.includes(nodes[i]!))
      : nodeColours(shown);
  const lines = shown.flatMap((node, i): Line[] => {
    const history = histories.get(node.id);
    return history === undefined ? [] : [{ node, colour: colours[i]!, history }];
  });
  const span = spanOf(
    lines.flatMap(({ history }) => [history.atMs[0] ?? [], history.atMs.at(-1) ?? []].flat()),
  );
  const toggle = (id: string): void =>
    setChosen(chosen.includes(id) ? chosen.filter((other) => other !== id) : [...chosen, id]);
  return (
    <main class="metrics-page">
      <section class="choice" aria-label="Nodes that are shown">
        {nodes.map(({ id, name }) => (
          <button
            key={id}
            type="button"
            aria-pressed={chosen.includes(id)}
            disabled={!chosen.includes(id) && chosen.length >= MAX_NODES_APART}
            onClick={() => toggle(id)}
          >
            {chosen.includes(id) ? (
              <NodeChip name={name} colour={colours[shown.findIndex((node) => node.id === id)]} />
            ) : (
              name
            )}
          </button>
        ))}
      </section>
      {span === undefined ? (
        <p class="empty">The first values come after twenty seconds.</p>
      ) : (
        <div class="charts">
          {CHARTS.map((measure) => (
            <Chart key={measure.series} {...{ measure, lines, span, momentMs, setMomentMs }} />
          ))}
        </div>
      )}
      <p class="note">
        p99: 99 % have at most this much. The last hour, since each node's start at most. Prometheus keeps
        more: each node answers at /metrics.
      </p>
    </main>
  );
}

/** In a large cluster, starts with a few responsive nodes, because more lines would obscure each other. */
function shownAtFirst(nodes: readonly ClusterNode[]): readonly ClusterNode[] {
  if (nodes.length <= MAX_NODES_APART) return nodes;
  return troubledFirst(nodes)
    .filter(({ answered }) => answered)
    .slice(0, SHOWN_AT_FIRST);
}

interface ChartProps {
  readonly measure: Measure;
  readonly lines: readonly Line[];
  readonly span: Span;
  readonly momentMs: number | undefined;
  readonly setMomentMs: (momentMs: number | undefined) => void;
}

function Chart({ measure, lines, span, momentMs, setMomentMs }: ChartProps) {
  const { series, title, text, unit = 1 } = measure;
  const top =
    unit * topOf(lines.flatMap(({ history }) => history[series]).map((value) => (value ?? 0) / unit));
  const shown = (value: Measured): string => (value === null ? "–" : text(value));
  const point = ({ currentTarget, offsetX }: PointerEvent): void => {
    const { clientWidth } = currentTarget as Element;
    setMomentMs(span.nowMs - span.lengthMs * (1 - offsetX / clientWidth));
  };
  const at = momentMs === undefined ? undefined : placeOf(momentMs, span);
  const values = lines.map(({ history }) =>
    shown(valueAt(history.atMs, history[series], momentMs ?? span.nowMs)),
  );
  const areSame = values.length > 1 && new Set(values).size === 1;
  return (
    <section class="card chart">
      <header>
        <h2>{title}</h2>
        <span class="scale">0 to {text(top)}</span>
      </header>
      <svg
        viewBox={`0 0 ${CHART_WIDTH} ${CHART_HEIGHT}`}
        preserveAspectRatio="none"
        role="img"
        aria-label={`${title}. The latest values are below.`}
        onPointerMove={point}
        onPointerLeave={() => setMomentMs(undefined)}
      >
        {[0, 0.5, 1].map((part) => (
          <path key={part} class="grid" d={`M0 ${CHART_HEIGHT * part}H${CHART_WIDTH}`} />
        ))}
        {lines.map(({ node, colour, history }) => (
          <path
            key={node.id}
            class="line"
            stroke={colour}
            d={linePath(history.atMs, history[series], span, top)}
          />
        ))}
        {at !== undefined && <path class="moment" d={`M${at} 0V${CHART_HEIGHT}`} />}
      </svg>
      <p class="times">
        <span>{shownDuration(span.lengthMs)} ago</span>
        <span>{momentMs === undefined ? "now" : new Date(momentMs).toLocaleTimeString()}</span>
      </p>
      <ul class="legend">
        {areSame ? (
          <li>
            Each node <span class="number">{values[0]}</span>
          </li>
        ) : (
          lines.map(
            ({ node, colour }, i) =>
              (momentMs !== undefined || values[i] !== shown(null)) && (
                <li key={node.id}>
                  <NodeChip name={node.name} colour={colour} />
                  <span class="number">{values[i]}</span>
                </li>
              ),
          )
        )}
      </ul>
    </section>
  );
}

/** Polls the histories, keyed by node ID. A node that does not respond keeps its last known history. */
function useHistories(ids: readonly string[]): ReadonlyMap<string, AdminHistory> {
  const [histories, setHistories] = useState<ReadonlyMap<string, AdminHistory>>(new Map());
  useEffect(() => {
    const look = async (): Promise<void> => {
      if (document.hidden) return;
      const answers = await Promise.all(
        ids.map(async (id) => [id, await ask<AdminHistory>(`/admin/v1/history?node=${id}`)] as const),
      );
      const found = answers.flatMap(([id, answer]) => ("error" in answer ? [] : [[id, answer] as const]));
      setHistories((before) => new Map([...before, ...found]));
    };
    void look();
    const timer = setInterval(() => void look(), POLL_MS);
    return () => clearInterval(timer);
  }, [ids.join()]);
  return histories;
}

function plain(value: number): string {
  return value.toLocaleString("en");
}

function inMs(value: number): string {
  return `${plain(value)} ms`;
}
