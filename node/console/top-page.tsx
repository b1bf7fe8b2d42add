import { useEffect, useState } from "preact/hooks";
import type { AdminTop } from "../../common/api/top.ts";
import { TOP_VIEWS, topSummary, topTable, type TopView } from "../../common/top-tables.ts";
import { fetchTop } from "./api.tsx";

const SECONDS = 5;
const TITLES: Readonly<Record<TopView, string>> = { key: "Keys", bucket: "Buckets", user: "Users" };

/** The Top page: the keys, buckets and users with the most requests. It does not poll, because each count is audited. */
export function TopPage() {
  const [top, setTop] = useState<AdminTop>();
  const [error, setError] = useState("");
  const [isCounting, setCounting] = useState(false);
  const count = async (): Promise<void> => {
    setCounting(true);
    const result = await fetchTop(SECONDS);
    setCounting(false);
    setError("error" in result ? result.error : "");
    setTop("error" in result ? undefined : result);
  };
  useEffect(() => void count(), []);
  return (
    <main class="top-page">
      <section class="wide summary">
        <p role="status">
          {isCounting ? `Counting requests on all nodes for ${SECONDS} s…` : top && topSummary(top)}
        </p>
        <button type="button" class="action" disabled={isCounting} onClick={() => void count()}>
          Count again
        </button>
      </section>
      {error !== "" && (
        <p class="wide warning" role="alert">
          {error}
        </p>
      )}
      {top !== undefined && top.missingNodes.length > 0 && (
        <p class="wide warning">
          No report from {top.missingNodes.join(", ")}, whose requests are not included.
        </p>
      )}
      {top !== undefined && TOP_VIEWS.map((view) => <TopCard key={view} top={top} view={view} />)}
    </main>
  );
}

function TopCard({ top, view }: { readonly top: AdminTop; readonly view: TopView }) {
  const { columns, rows } = topTable(top, view);
  if (rows.length === 0) return null;
  const classOf = (column: number): string | undefined => (columns[column]!.isNumber ? "number" : undefined);
  return (
    <section class={view === "key" ? "card wide" : "card"} aria-label={TITLES[view]} tabIndex={0}>
      <h2>{TITLES[view]}</h2>
      <table>
        <thead>
          <tr>
            {columns.map(({ title }, column) => (
              <th key={title} scope="col" class={classOf(column)}>
                {title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((cells, row) => (
            <tr key={row}>
              {cells.map((cell, column) => (
                <td key={column} class={classOf(column)}>
                  {cell}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}
