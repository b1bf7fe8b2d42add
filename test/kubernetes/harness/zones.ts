import { kubectl } from "../../support/kubectl/kubectl.ts";

/** Returns the first three zones of the hosts. */
export async function listZones(): Promise<string[]> {
  const path = '{range .items[*]}{.metadata.labels.topology\\.kubernetes\\.io/zone}{"\\n"}{end}';
  const zones = await kubectl(["get", "nodes", "--output", `jsonpath=${path}`]);
  const found = [...new Set(zones.split("\n").filter((zone) => zone !== ""))].toSorted();
  if (found.length < 3)
    throw new Error(`this test needs hosts in three zones, but found only: ${found.join(", ")}`);
  return found.slice(0, 3);
}
