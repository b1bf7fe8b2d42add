import { useEffect, useState } from "preact/hooks";
import type { AdminCluster, ClusterNode } from "../../common/api/cluster.ts";
import type { AdminHistory, Sample } from "../../common/api/replicas.ts";
import { formatBytes } from "../../common/format.ts";
import { callAdmin } from "./api.tsx";
import {
  CHART_HEIGHT,
  CHART_WIDTH,
  linePath,
  timeTicks,
  timeToX,
  type TimeRange,
  computeTimeRange,
  computeAxisMax,
  valueAt,
} from "./chart-geometry.ts";
import { NodeChip } from "./node-chip.tsx";
import { nodeColors, MAX_DISTINCT_NODES, sortUnhealthyFirst } from "./nodes.ts";

type Series = Exclude<keyof AdminHistory, "timestampsMs">;

interface ChartSpec {
  readonly series: Series;
  readonly title: string;
  readonly text: (value: number) => string;
  /** The y axis ends at a round multiple of this unit. */
  readonly unit?: number;
  /** Whether the values are whole numbers, so that the ticks must be too. */
  readonly isCount?: true;
}

const CHARTS: readonly ChartSpec[] = [
  { series: "requests", title: "HTTP request rate", text: formatRate },
  { series: "p99Ms", title: "HTTP latency (p99)", text: formatMs },
  { series: "p50Ms", title: "HTTP latency (p50)", text: formatMs },
  { series: "errors", title: "HTTP errors (5xx)", text: formatRate },
  { series: "shed", title: "Requests shed under overload", text: formatRate },
  { series: "commitP99Ms", title: "Disk commit latency (p99)", text: formatMs },
  { series: "pendingHints", title: "Hints held for other nodes", text: formatNumber, isCount: true },
  { series: "siblingsP99", title: "Siblings per get (p99)", text: formatNumber, isCount: true },
  { series: "freeBytes", title: "Free disk space", text: formatBytes, unit: 2 ** 30 },
];

const INITIAL_NODE_COUNT = 5;
/** A node takes a sample every ten seconds. */
const POLL_MS = 10_000;

interface Line {
  readonly node: ClusterNode;
  readonly color: string;
  readonly history: AdminHistory;
}

/** The Metrics page: charts of each node's last hour. */
export function MetricsPage({ cluster }: { readonly cluster: AdminCluster }) {
  const { nodes } = cluster;
  const [selected, setSelected] = useState(() => initialNodes(nodes).map(({ id }) => id));
  const histories = useHistories(
    nodes.flatMap(({ id, responded }) => (responded && selected.includes(id) ? [id] : [])),
  );
  /** The time under the pointer, which is highlighted in all charts. */
  const [hoverMs, setHoverMs] = useState<number>();
  const visibleNodes = nodes.filter(({ id }) => selected.includes(id));
  // Nodes keep their colors from the other pages, unless there are too many to have distinct ones.
  const colors =
    nodes.length <= MAX_DISTINCT_NODES
      ? nodeColors(nodes).filter((_, i) => visibleNodes.includes(nodes[i]!))
      : nodeColors(visibleNodes);
  const lines = visibleNodes.flatMap((node, i): Line[] => {
    const history = histories.get(node.id);
    return history === undefined ? [] : [{ node, color: colors[i]!, history }];
  });
  const range = computeTimeRange(
    lines.flatMap(({ history }) => [history.timestampsMs[0] ?? [], history.timestampsMs.at(-1) ?? []].flat()),
  );
  const silent = visibleNodes.flatMap(({ name, responded }) => (responded ? [] : [name]));
  const toggle = (id: string): void =>
    setSelected(selected.includes(id) ? selected.filter((other) => other !== id) : [...selected, id]);
  return (
    <main class="metrics-page">
      <section class="choice" aria-label="Nodes to display">
        {nodes.map(({ id, name }) => (
          <button
            key={id}
            type="button"
            aria-pressed={selected.includes(id)}
            disabled={!selected.includes(id) && selected.length >= MAX_DISTINCT_NODES}
            onClick={() => toggle(id)}
          >
            {selected.includes(id) ? (
              <NodeChip name={name} color={colors[visibleNodes.findIndex((node) => node.id === id)]} />
            ) : (
              name
            )}
          </button>
        ))}
      </section>
      {silent.length > 0 && (
        <p class="warning">No current samples from {silent.join(", ")}, which did not respond.</p>
      )}
      {range === undefined ? (
        <p class="empty">
          {visibleNodes.some(({ responded }) => responded)
            ? "The first samples appear after twenty seconds."
            : "Select a node that is up."}
        </p>
      ) : (
        <div class="charts">
          {CHARTS.map((spec) => (
            <Chart key={spec.series} {...{ spec, lines, range, hoverMs, setHoverMs }} />
          ))}
        </div>
      )}
      <p class="note">
        Charts cover the last hour, or the time since the node started. For a longer history, have Prometheus
        scrape /metrics on each node.
      </p>
    </main>
  );
}

/** In a large cluster, starts with a few responsive nodes, because more lines would obscure each other. */
function initialNodes(nodes: readonly ClusterNode[]): readonly ClusterNode[] {
  if (nodes.length <= MAX_DISTINCT_NODES) return nodes;
  return sortUnhealthyFirst(nodes)
    .filter(({ responded }) => responded)
    .slice(0, INITIAL_NODE_COUNT);
}

interface ChartProps {
  readonly spec: ChartSpec;
  readonly lines: readonly Line[];
  readonly range: TimeRange;
  readonly hoverMs: number | undefined;
  readonly setHoverMs: (hoverMs: number | undefined) => void;
}

function Chart({ spec, lines, range, hoverMs, setHoverMs }: ChartProps) {
  const { series, title, text, unit = 1, isCount } = spec;
  const max = computeAxisMax(
    lines.flatMap(({ history }) => history[series]).map((value) => (value ?? 0) / unit),
  );
  const top = isCount ? 2 * Math.ceil(max / 2) : unit * max;
  const ticks = timeTicks(range);
  const formatSample = (value: Sample): string => (value === null ? "–" : text(value));
  const onPointerMove = ({ currentTarget, offsetX }: PointerEvent): void => {
    const { clientWidth } = currentTarget as Element;
    setHoverMs(range.nowMs - range.lengthMs * (1 - offsetX / clientWidth));
  };
  const hoverX = hoverMs === undefined ? undefined : timeToX(hoverMs, range);
  const values = lines.map(({ history }) =>
    formatSample(valueAt(history.timestampsMs, history[series], hoverMs ?? range.nowMs)),
  );
  const allEqual = values.length > 1 && new Set(values).size === 1;
  return (
    <section class="card chart">
      <header>
        <h2>{title}</h2>
        {hoverMs !== undefined && <span class="axis">{formatClock(hoverMs, true)}</span>}
      </header>
      <p class="axis y-axis" aria-hidden="true">
        {[1, 0.5, 0].map((fraction) => (
          <span key={fraction}>{text(top * fraction)}</span>
        ))}
      </p>
      <svg
        viewBox={`0 0 ${CHART_WIDTH} ${CHART_HEIGHT}`}
        preserveAspectRatio="none"
        role="img"
        aria-label={`${title}. The latest values are listed below.`}
        onPointerMove={onPointerMove}
        onPointerLeave={() => setHoverMs(undefined)}
      >
        {[0, 0.5, 1].map((fraction) => (
          <path key={fraction} class="grid" d={`M0 ${CHART_HEIGHT * fraction}H${CHART_WIDTH}`} />
        ))}
        {ticks.map((timeMs) => (
          <path key={timeMs} class="grid" d={`M${timeToX(timeMs, range)} 0V${CHART_HEIGHT + 4}`} />
        ))}
        {lines.map(({ node, color, history }) => (
          <path
            key={node.id}
            class="line"
            stroke={color}
            d={linePath(history.timestampsMs, history[series], range, top)}
          />
        ))}
        {hoverX !== undefined && <path class="crosshair" d={`M${hoverX} 0V${CHART_HEIGHT}`} />}
      </svg>
      <svg class="axis x-axis" aria-hidden="true">
        {ticks.map((timeMs) => (
          <text key={timeMs} x={`${(100 * timeToX(timeMs, range)) / CHART_WIDTH}%`} y="1em">
            {formatClock(
              timeMs,
              ticks.some((tick) => tick % 60_000 !== 0),
            )}
          </text>
        ))}
      </svg>
      <ul class="legend">
        {allEqual ? (
          <li>
            <span class="chip">Each of {values.length} nodes</span>
            <span class="number">{values[0]}</span>
          </li>
        ) : (
          lines.map(
            ({ node, color }, i) =>
              (hoverMs !== undefined || values[i] !== formatSample(null)) && (
                <li key={node.id}>
                  <NodeChip name={node.name} color={color} />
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
    const poll = async (): Promise<void> => {
      if (document.hidden) return;
      const responses = await Promise.all(
        ids.map(async (id) => [id, await callAdmin("history", { node: id })] as const),
      );
      const entries = responses.flatMap(([id, response]) =>
        "error" in response ? [] : [[id, response] as const],
      );
      setHistories((previous) => new Map([...previous, ...entries]));
    };
    void poll();
    const timer = setInterval(() => void poll(), POLL_MS);
    return () => clearInterval(timer);
  }, [ids.join()]);
  return histories;
}

function formatNumber(value: number): string {
  return value.toLocaleString("en");
}

function formatRate(value: number): string {
  return `${formatNumber(value)} req/s`;
}

function formatClock(timeMs: number, withSeconds: boolean): string {
  return new Date(timeMs).toLocaleTimeString("en-GB", { timeStyle: withSeconds ? "medium" : "short" });
}

function formatMs(value: number): string {
  return `${formatNumber(value)} ms`;
}
