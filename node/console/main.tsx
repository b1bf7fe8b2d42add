import { render } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { AdminCluster, ClusterHealth } from "../../common/api/cluster.ts";
import { HEALTH_LABELS } from "../../common/format.ts";
import { type ApiError, callAdmin, isSignedIn, signOut, storeTokenFromUrl } from "./api.tsx";
import { DataPage } from "./data-page.tsx";
import { MetricsPage } from "./metrics-page.tsx";
import { NodesPage } from "./nodes-page.tsx";
import { nodeColors } from "./nodes.ts";
import { RepairPage } from "./repair-page.tsx";
import { RingPage } from "./ring-page.tsx";
import { SignIn } from "./sign-in.tsx";
import { TopPage } from "./top-page.tsx";

/** The console's pages, selected by the URL fragment. */
const PAGES = {
  ring: "Ring",
  nodes: "Nodes",
  data: "Data",
  repair: "Repair",
  metrics: "Metrics",
  top: "Top",
} as const;
type Page = keyof typeof PAGES;

/** The logo's colors: three replicas around a ring. */
const LOGO_COLORS = nodeColors([{ zone: "" }, { zone: "" }, { zone: "" }]);

const POLL_MS = 2_000;

interface ClusterState {
  readonly cluster: AdminCluster;
  readonly owners: readonly (readonly number[])[];
}

function Console() {
  const [state, setState] = useState<ClusterState>();
  const [error, setError] = useState("");
  /** Over TLS, even the cluster state requires an administrator. */
  const [isDenied, setDenied] = useState(false);
  const page = usePage();
  useEffect(() => {
    let last: ClusterState | undefined;
    let wasDenied = false;
    const poll = async (): Promise<void> => {
      // Every attempt without credentials would be an entry in the audit log.
      if (document.hidden || (wasDenied && !isSignedIn())) return;
      const result = await fetchClusterState(last);
      setError("error" in result ? result.error : "");
      wasDenied = "error" in result && (result.status === 401 || result.status === 403);
      setDenied(wasDenied);
      if ("error" in result) return;
      last = result;
      setState(result);
    };
    const startPoll = (): void => void poll();
    startPoll();
    const timer = setInterval(startPoll, POLL_MS);
    document.addEventListener("visibilitychange", startPoll);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", startPoll);
    };
  }, []);
  if (isDenied) return <SignIn title="Sign in to DynamoKV" error="" />;
  return (
    <>
      <header>
        <h1>
          <svg viewBox="0 0 20 20" aria-hidden="true">
            {LOGO_COLORS.map((color, i) => (
              <path
                key={color}
                d="M10 2A8 8 0 0 1 16.9 14"
                stroke={color}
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
        {state !== undefined && (
          <p class="reported-by">
            {state.cluster.clusterId !== "" && <strong>{state.cluster.clusterId}</strong>} as seen by{" "}
            {state.cluster.reportedBy}
          </p>
        )}
        {isSignedIn() && (
          <button type="button" class="action" onClick={signOut}>
            Sign out
          </button>
        )}
      </header>
      {error !== "" && (
        <p class="error" role="alert">
          <strong>{error} Retrying.</strong>{" "}
          {state !== undefined && "The information below is out of date. Open the console on another node."}
        </p>
      )}
      {state === undefined ? (
        <p class="empty">Loading cluster state…</p>
      ) : (
        <>
          {error === "" && <HealthBanner health={state.cluster.health} />}
          {page === "ring" && <RingPage {...state} />}
          {page === "nodes" && <NodesPage cluster={state.cluster} />}
          {page === "data" && <DataPage />}
          {page === "repair" && <RepairPage cluster={state.cluster} />}
          {page === "metrics" && <MetricsPage cluster={state.cluster} />}
          {page === "top" && <TopPage />}
        </>
      )}
    </>
  );
}

function usePage(): Page {
  const [page, setPage] = useState(pageFromUrl);
  useEffect(() => {
    const onHashChange = (): void => {
      storeTokenFromUrl();
      setPage(pageFromUrl());
    };
    window.addEventListener("hashchange", onHashChange);
    return () => window.removeEventListener("hashchange", onHashChange);
  }, []);
  return page;
}

function pageFromUrl(): Page {
  const name = window.location.hash.slice(1);
  return Object.hasOwn(PAGES, name) ? (name as Page) : "ring";
}

/**
 * Fetches the cluster state. The owner list is large, so it is refetched only if the ring or the nodes
 * changed.
 */
async function fetchClusterState(last: ClusterState | undefined): Promise<ClusterState | ApiError> {
  if (last !== undefined) {
    const cluster = await callAdmin("cluster");
    if ("error" in cluster) return cluster;
    if (layoutKey(cluster) === layoutKey(last.cluster)) return { cluster, owners: last.owners };
  }
  const cluster = await callAdmin("cluster", { owners: true });
  return "error" in cluster ? cluster : { cluster, owners: cluster.ring?.owners ?? [] };
}

function layoutKey({ ring, nodes }: AdminCluster): string {
  return [ring?.hash, ...nodes.map(({ id }) => id)].join();
}

storeTokenFromUrl();
render(<Console />, document.getElementById("console")!);

/** A network partition in a large cluster produces one issue for each node with pending hints. */
const MAX_VISIBLE_ISSUES = 12;

/**
 * The health summary and recommended action at the top of every page. Screen readers announce its changes.
 */
function HealthBanner({ health }: { readonly health: ClusterHealth }) {
  const { status, summary, issues } = health;
  const [worst] = issues;
  // A loss stays in view beside any other issue.
  const loss = issues.slice(1).find(({ code }) => code === "data_lost");
  const hiddenCount = issues.length - MAX_VISIBLE_ISSUES;
  return (
    <section class={`health ${status}`} aria-label="Cluster health">
      <p role="status">
        <span class="status-label">{HEALTH_LABELS[status]}</span> <strong>{summary}</strong>
      </p>
      {status !== "ok" && worst !== undefined && worst.action !== "" && (
        <p class="issue-action">{renderInlineCode(worst.action)}</p>
      )}
      {loss !== undefined && <p>{loss.message}</p>}
      {issues.length > 0 && (
        <details>
          <summary>{issues.length === 1 ? "1 issue" : `${issues.length} issues`}</summary>
          <ul>
            {issues.slice(0, MAX_VISIBLE_ISSUES).map(({ code, nodes, message, action }) => (
              <li key={code + nodes.join()}>
                <code>{code}</code> {message} <span class="issue-action">{renderInlineCode(action)}</span>
              </li>
            ))}
            {hiddenCount > 0 && (
              <li>
                <code>dynamokv doctor</code> lists {hiddenCount} more.
              </li>
            )}
          </ul>
          <p class="note">
            See <code>docs/how-to/troubleshooting.md</code> for a section on each issue code.
          </p>
        </details>
      )}
    </section>
  );
}

/** Renders text between backticks as code. */
function renderInlineCode(message: string) {
  return message.split("`").map((part, i) => (i % 2 === 1 ? <code key={i}>{part}</code> : part));
}
