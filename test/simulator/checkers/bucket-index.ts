import { BucketIndexReader } from "../../../node/core/storage/bucket-index.ts";
import { checkRow } from "../../../node/core/storage/rows.ts";
import { SimulatedBlockTable } from "../../support/virtual/world/simulated-block-table.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { treeOnDisk } from "../../support/virtual/world/simulated-tree.ts";
import type { Cluster } from "../cluster.ts";

/** I31: a bucket index that claims to be complete, and that no fault has damaged, lists every valid row. */
export function checkBucketIndexes(cluster: Cluster): void {
  const wrong = cluster.hosts.find((host) => indexOf(host).isComplete && !listsAllRows(host));
  if (wrong !== undefined)
    cluster.reportViolation("row_not_indexed", `the bucket index of ${wrong.id} lacks a row`);
}

export function listsAllRows(host: SimulatedHost): boolean {
  const index = indexOf(host);
  return [...host.disk.data.rows.values()].every(
    (row) => checkRow(row, simulatedHash).state !== "valid" || index.has(row),
  );
}

function indexOf({ disk }: SimulatedHost): BucketIndexReader {
  return new BucketIndexReader(new SimulatedBlockTable(treeOnDisk(disk.data)));
}
