import { render } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { AdminCluster, ClusterHealth } from "../../common/api/cluster.ts";
import { ask, keepSignIn } from "./ask.tsx";
import { DataPage } from "./data-page.tsx";
import { MetricsPage } from "./metrics-page.tsx";
import { NodesPage } from "./nodes-page.tsx";
import { nodeColours } from "./nodes.ts";
import { RepairPage } from "./repair-page.tsx";
import { RingPage } from "./ring-page.tsx";

/** The console's pages, selected by the URL fragment. */
const PAGES = { ring: "Ring", nodes: "Nodes", data: "Data", repair: "Repair", metrics: "Metrics" } as const;
type Page = keyof typeof PAGES;

/** The logo's colors: three replicas around a ring. */
const MARK = nodeColours([{ zone: "" }, { zone: "" }, { zone: "" }]);

const POLL_MS = 2_000;

interface Seen {
  readonly cluster: AdminCluster;
  readonly owners: readonly (readonly number[])[];
}

function Console() {
  const [seen, setSeen] = useState<Seen>();
  const [problem, setProblem] = useState("");
  const page = usePage();
  useEffect(() => {
    let last: Seen | undefined;
    const look = async (): Promise<void> => {
      if (document.hidden) return;
      const found = await see(last);
      setProblem("error" in found ? found.error : "");
      if ("error" in found) return;
      last = found;
      setSeen(found);
    };
    const begin = (): void => void look();
    begin();
    const timer = setInterval(begin, POLL_MS);
    document.addEventListener("visibilitychange", begin);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", begin);
    };
  }, []);
  return (
    <>
      <header>
        <h1>
          <svg viewBox="0 0 20 20" aria-hidden="true">
            {MARK.map((colour, i) => (
              <path
                key={colour}
                d="M10 2A8 8 0 0 1 16.9 14"
                stroke={colour}
                transform={`rotate(${5 + 120 * i} 10 10)`}
              />
            ))}
          </svg>
          DynamoKV
        </h1>
        <nav aria-label="Pages">
          {Object.entries(PAGES).map(([name, title]) => (
            <a key={name} href={`#${name}`} aria-current={name === page ? "page" : undefined}>
              {title}
            </a>
          ))}
        </nav>
        {seen !== undefined && (
          <p class="seen-from">
            {seen.cluster.clusterId !== "" && <strong>{seen.cluster.clusterId}</strong>} as{" "}
            {seen.cluster.reportedBy} sees it
          </p>
        )}
      </header>
      {problem !== "" && (
        <p class="problem" role="alert">
          <strong>{problem}</strong>{" "}
          {seen !== undefined && "What you see below is old. Open the console of another node."}
        </p>
      )}
      {seen === undefined ? (
        <p class="empty">Asking the nodes…</p>
      ) : (
        <>
          {problem === "" && <VerdictBanner verdict={seen.cluster.verdict} />}
          {page === "ring" && <RingPage {...seen} />}
          {page === "nodes" && <NodesPage cluster={seen.cluster} />}
          {page === "data" && <DataPage />}
          {page === "repair" && <RepairPage cluster={seen.cluster} />}
          {page === "metrics" && <MetricsPage cluster={seen.cluster} />}
        </>
      )}
    </>
  );
}

function usePage(): Page {
  const [page, setPage] = useState(pageInAddress);
  useEffect(() => {
    const changed = (): void => {
      keepSignIn();
      setPage(pageInAddress());
    };
    window.addEventListener("hashchange", changed);
    return () => window.removeEventListener("hashchange", changed);
  }, []);
  return page;
}

function pageInAddress(): Page {
  const name = window.location.hash.slice(1);
  return Object.hasOwn(PAGES, name) ? (name as Page) : "ring";
}

/**
 * Fetches the cluster state. The owner list is large, so it is refetched only if the ring or the nodes
 * changed.
 */
async function see(last: Seen | undefined): Promise<Seen | { readonly error: string }> {
  if (last !== undefined) {
    const cluster = await ask<AdminCluster>("/admin/v1/cluster");
    if ("error" in cluster) return cluster;
    if (drawnFrom(cluster) === drawnFrom(last.cluster)) return { cluster, owners: last.owners };
  }
  const cluster = await ask<AdminCluster>("/admin/v1/cluster?owners=true");
  return "error" in cluster ? cluster : { cluster, owners: cluster.ring?.owners ?? [] };
}

function drawnFrom({ ring, nodes }: AdminCluster): string {
  return [ring?.hash, ...nodes.map(({ id }) => id)].join();
}

keepSignIn();
render(<Console />, document.getElementById("console")!);

/** A network partition in a large cluster produces one issue for each node with pending hints. */
const MAX_FINDINGS_SHOWN = 12;

/**
 * The health summary and recommended action at the top of every page. Screen readers announce its changes.
 */
function VerdictBanner({ verdict }: { readonly verdict: ClusterHealth }) {
  const { level, headline, findings } = verdict;
  const [worst] = findings;
  const more = findings.length - MAX_FINDINGS_SHOWN;
  return (
    <section class={`verdict ${level}`} aria-label="Verdict">
      <p role="status">
        <span class="level">{LEVELS[level]}</span> <strong>{headline}</strong>
      </p>
      {level !== "ok" && worst !== undefined && worst.next !== "" && (
        <p class="next">{withCommands(worst.next)}</p>
      )}
      {findings.length > 0 && (
        <details>
          <summary>{findings.length === 1 ? "1 finding" : `${findings.length} findings`}</summary>
          <ul>
            {findings.slice(0, MAX_FINDINGS_SHOWN).map(({ code, nodes, text, next }) => (
              <li key={code + nodes.join()}>
                <code>{code}</code> {text} <span class="next">{withCommands(next)}</span>
              </li>
            ))}
            {more > 0 && (
              <li>
                <code>dynamokv doctor</code> lists {more} more.
              </li>
            )}
          </ul>
          <p class="note">
            The page <code>docs/how-to/troubleshooting.md</code> has a heading for each of these names.
          </p>
        </details>
      )}
    </section>
  );
}

/** Renders text between backticks as code. */
function withCommands(text: string) {
  return text.split("`").map((part, i) => (i % 2 === 1 ? <code key={i}>{part}</code> : part));
}

const LEVELS = { ok: "Healthy", degraded: "Degraded", down: "Outage" } as const;
