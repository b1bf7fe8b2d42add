import { useEffect, useState } from "preact/hooks";
import { bucketKind } from "../../common/api/http.ts";
import type { AdminSizes } from "../../common/api/sizes.ts";
import { formatBytes } from "../../common/format.ts";
import { callAdmin } from "./api.tsx";
import { decodeName, normalizeName } from "./names.ts";

/** The Buckets page: their estimated sizes, largest first. It does not poll, because each estimate is audited. */
export function BucketsPage() {
  const [sizes, setSizes] = useState<AdminSizes>();
  const [error, setError] = useState("");
  const [isMeasuring, setMeasuring] = useState(false);
  const measure = async (): Promise<void> => {
    setMeasuring(true);
    const result = await callAdmin("sizes");
    setMeasuring(false);
    setError("error" in result ? result.error : "");
    setSizes("error" in result ? undefined : result);
  };
  useEffect(() => void measure(), []);
  return (
    <main class="buckets-page">
      <section class="wide summary">
        <p role="status">{isMeasuring ? "Measuring…" : sizes && summarize(sizes)}</p>
        <button type="button" class="action" disabled={isMeasuring} onClick={() => void measure()}>
          Measure again
        </button>
      </section>
      {error !== "" && (
        <p class="wide warning" role="alert">
          {error}
        </p>
      )}
      {sizes !== undefined && sizes.missingNodes.length > 0 && (
        <p class="wide warning">
          No report from {sizes.missingNodes.join(", ")}, whose part is extrapolated.
        </p>
      )}
      {sizes !== undefined && sizes.buckets.length > 0 && <SizeTable {...sizes} />}
    </main>
  );
}

function summarize({ buckets }: AdminSizes): string {
  if (buckets.length === 0) return "The store is empty.";
  const total = formatBytes(buckets.reduce((sum, { bytes }) => sum + bytes, 0));
  const note = buckets.some(({ sampled }) => sampled) ? " Numbers with ~ are estimated from a sample." : "";
  return `One replica of all buckets takes about ${total}.${note}`;
}

function SizeTable({ buckets }: AdminSizes) {
  return (
    <section class="card wide" aria-label="Sizes" tabIndex={0}>
      <table>
        <thead>
          <tr>
            <th scope="col">Bucket</th>
            {["Size", "Keys", "Items"].map((title) => (
              <th key={title} scope="col" class="number">
                {title}
              </th>
            ))}
            <th scope="col">Kind</th>
          </tr>
        </thead>
        <tbody>
          {buckets.map(({ bucket, keys, items, bytes, sampled }) => (
            <tr key={bucket}>
              <th scope="row">
                {bucket === "" ? (
                  "All others"
                ) : (
                  <a href={`#data/${normalizeName(bucket)}`}>{decodeName(bucket)}</a>
                )}
              </th>
              {[formatBytes(bytes), keys.toLocaleString("en"), items.toLocaleString("en")].map(
                (text, column) => (
                  <td key={column} class="number">
                    {sampled && text !== "0" ? `~${text}` : text}
                  </td>
                ),
              )}
              <td>{bucket && bucketKind(bucket)}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}
