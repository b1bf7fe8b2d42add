import { bucketKind } from "../../common/api/http.ts";
import { callAdmin } from "./api.tsx";
import { decodeName, joinName, type KeyName } from "./names.ts";
import { formatTime } from "./values.ts";

export interface ReplicaSummary {
  readonly node: string;
  /** Identifies the versions on this owner. Empty if it has none, and undefined if it did not respond. */
  readonly versions: string | undefined;
  /** A description of the versions, or the error. */
  readonly text: string;
  /** When the latest conditional put was made, in ISO 8601. */
  readonly lastConditionalPut?: string | undefined;
}

/**
 * When the value of a last-write-wins key with the timestamp `modified` was written. A conditional put, such as an edit
 * in the console, keeps the timestamp of the value that it replaces, so that it cannot win against a write that it has
 * missed.
 */
export function lastWritten(
  modified: string,
  replicas: readonly Pick<ReplicaSummary, "lastConditionalPut">[],
): string {
  return [modified, ...replicas.flatMap(({ lastConditionalPut }) => lastConditionalPut ?? [])]
    .toSorted()
    .at(-1)!;
}

/** Shows which versions each owner has. Shows nothing if none of them has any. */
export function ReplicaTable({ replicas }: { readonly replicas: readonly ReplicaSummary[] }) {
  if (replicas.every(({ versions }) => versions === "")) return null;
  return (
    <section class="card">
      <h2>{describeAgreement(replicas)}</h2>
      <table>
        <thead>
          <tr>
            <th scope="col">Owner</th>
            <th scope="col">Stored versions</th>
          </tr>
        </thead>
        <tbody>
          {replicas.map(({ node, versions, text }) => (
            <tr key={node}>
              <th scope="row">{node}</th>
              <td class={(versions ?? "") === "" ? "warning" : ""}>{text}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

function describeAgreement(replicas: readonly ReplicaSummary[]): string {
  const known = replicas.flatMap(({ versions }) => versions ?? []);
  if (new Set(known).size > 1) return "The replicas differed before this read";
  if (known.length === replicas.length) return "All replicas are in sync";
  return `${known.length} of ${replicas.length} owners responded`;
}

/** An item has the owners of its key. */
export async function fetchReplicas(name: KeyName): Promise<ReplicaSummary[]> {
  const list = await callAdmin("preferenceList", { key: `${name.bucket}/${name.key}` });
  if ("error" in list) return [];
  const keepsTimestamps = bucketKind(decodeName(name.bucket)) === "last-write-wins";
  return Promise.all(
    list.owners.map(async ({ id, name: node }) => {
      const replica = await callAdmin("replica", { key: joinName(name), node: id });
      if ("error" in replica)
        return { node, versions: replica.status === 404 ? "" : undefined, text: replica.error };
      const text = replica.dots.map(({ modified, tombstone }) => {
        const time = keepsTimestamps ? lastWritten(modified, [replica]) : modified;
        return `${tombstone ? "deleted" : "written"} ${formatTime(time)}`;
      });
      const dots = replica.dots.map(({ actor, counter }) => `${actor} ${counter}`);
      // The cells of a document have dots of their own, which only the clock shows.
      const clock =
        replica.cells > 0 ? [replica.versionVector, replica.dotCloud].flatMap(Object.entries) : [];
      return {
        node,
        versions: [...dots, ...clock.map(String).toSorted()].join(),
        text: text.join("\n") || "no value",
        lastConditionalPut: keepsTimestamps ? replica.lastConditionalPut : undefined,
      };
    }),
  );
}
