import { render } from "preact";
import { BucketsPage } from "./buckets-page.tsx";
import { type ClusterState, isDenial, useClusterState } from "./cluster-state.tsx";
import { DataPage } from "./data-page.tsx";
import { drafts } from "./drafts.tsx";
import { keepFocusWithin } from "./focus.tsx";
import { HealthBanner } from "./health-banner.tsx";
import { renderInlineCode } from "./inline-code.tsx";
import { MetricsPage } from "./metrics-page.tsx";
import { NodesPage } from "./nodes-page.tsx";
import { nodeColors } from "./nodes.ts";
import { OtherConsoles } from "./other-consoles.tsx";
import { RepairPage } from "./repair-page.tsx";
import { RingPage } from "./ring-page.tsx";
import { type Page, pageLink, PAGES, route } from "./route.tsx";
import { session } from "./session.tsx";
import { SignIn } from "./sign-in.tsx";
import { useStore } from "./store.tsx";
import { TopPage } from "./top-page.tsx";

/** The logo's colors: three replicas around a ring. */
const LOGO_COLORS = nodeColors([{ zone: "" }, { zone: "" }, { zone: "" }]);

function Console() {
  const { credentials, permissions, endReason } = useStore(session);
  const { page } = useStore(route);
  const { state, failure } = useClusterState(credentials);
  const endNotice = endReason !== undefined && (
    <p class="error" role="alert">
      <strong>{renderInlineCode(endReason)}</strong>
    </p>
  );
  if (failure !== undefined && isDenial(failure))
    return (
      <>
        {endNotice}
        <SignIn title="Sign in to DynamoKV" />
      </>
    );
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
            <a key={name} href={pageLink(name as Page)} aria-current={name === page ? "page" : undefined}>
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
        {permissions !== undefined && (
          <button type="button" class="action" onClick={signOut}>
            Sign out
          </button>
        )}
      </header>
      {endNotice}
      {failure !== undefined && (
        <p class="error" role="alert">
          <strong>{failure.error} Retrying.</strong>{" "}
          {state !== undefined && (
            <span>
              The information below is out of date. <OtherConsoles cluster={state.cluster} />
            </span>
          )}
        </p>
      )}
      {state === undefined ? (
        <p class="empty">Loading cluster state…</p>
      ) : (
        <>
          {failure === undefined && <HealthBanner health={state.cluster.health} />}
          <CurrentPage page={page} state={state} />
        </>
      )}
    </>
  );
}

function CurrentPage({ page, state }: { readonly page: Page; readonly state: ClusterState }) {
  const { cluster } = state;
  const { credentials, permissions } = useStore(session);
  if (page === "ring") return <RingPage {...state} />;
  if (page === "nodes") return <NodesPage cluster={cluster} />;
  if (page === "repair") return <RepairPage cluster={cluster} />;
  if (page === "metrics") return <MetricsPage cluster={cluster} />;
  if (permissions !== undefined && page === "buckets") return <BucketsPage />;
  if (permissions !== undefined)
    return page === "data" ? <DataPage {...{ cluster, permissions }} /> : <TopPage />;
  if (credentials !== undefined) return <p class="empty">Signing in…</p>;
  return <SignIn title={SIGN_IN_TITLES[page]} />;
}

const SIGN_IN_TITLES = {
  data: "Sign in to view keys and values",
  buckets: "Sign in to see the sizes of the buckets",
  top: "Sign in to see the busiest keys and users",
};

/** Leaves nothing in the tab that the next person at this browser should not see. */
function signOut(): void {
  if (drafts.value.size > 0 && !window.confirm("Sign out, and discard your unsaved drafts?")) return;
  drafts.value = new Map();
  sessionStorage.clear();
  window.location.replace(`#${route.value.page}`);
  window.location.reload();
}

const root = document.getElementById("console")!;
keepFocusWithin(root);
render(<Console />, root);
