import type { ClusterHealth } from "../../common/api/cluster.ts";
import { HEALTH_LABELS } from "../../common/format.ts";
import { renderInlineCode } from "./inline-code.tsx";

/** A network partition in a large cluster produces one issue for each node with pending hints. */
const MAX_VISIBLE_ISSUES = 12;

/**
 * The health summary and recommended action at the top of every page. Screen readers announce its changes.
 */
export function HealthBanner({ health }: { readonly health: ClusterHealth }) {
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
