import type { DatabaseName } from "../../../node/core/ports/database.ts";
import { checkRow } from "../../../node/core/storage/rows.ts";
import { Salvage } from "../../../node/core/storage/salvage.ts";
import type { Cluster } from "../cluster.ts";
import { ImmediateDatabase } from "../../support/virtual/world/immediate-database.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { simulatedHash as hash } from "../../support/virtual/world/simulated-hash.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { treeOnDisk } from "../../support/virtual/world/simulated-tree.ts";

/**
 * Salvages a database of a host that is down, without the `unreadable` rows. Half of the time, the index has lost
 * them too. Checks that no intact row is discarded, and that no other row of data.db passes for absent.
 */
export function salvageWithout(
  cluster: Cluster,
  host: SimulatedHost,
  { name, unreadable, random }: { name: DatabaseName; unreadable: readonly string[]; random: SeededRandom },
): void {
  const [file, target, isIndexIntact] = [host.disk[name], new ImmediateDatabase(), random.chance(0.5)];
  const salvage = new Salvage({ name, target, hash, random });
  const readable = new Map([...file.rows].filter(([rowKey]) => !unreadable.includes(rowKey)));
  for (const row of readable.values()) salvage.addRow(row);
  for (const { position } of (isIndexIntact ? file.rows : readable).values()) salvage.addPosition(position);
  salvage.finish(treeOnDisk(file).identity(), isIndexIntact);

  for (const [rowKey, row] of file.rows) {
    const copy = target.file.rows.get(rowKey);
    const isIntact = readable.has(rowKey) && checkRow(row, hash).state !== "corrupt";
    if (isIntact && checkRow(copy, hash).state !== checkRow(row, hash).state)
      cluster.reportViolation("salvage_lost_row", `${host.id.slice(-2)} discarded an intact row`);
    else if (name === "data" && copy === undefined && target.identity()?.recovering !== true)
      cluster.reportViolation("salvage_lost_row", `${host.id.slice(-2)} takes an unreadable row for absent`);
  }

  cluster.marks.hit("corrupt database salvaged");
  cluster.recordDataLoss(host);
  if (name === "hints") cluster.rings.onHintsReplaced(host.id);
  else if (isIndexIntact)
    for (const rowKey of unreadable) {
      cluster.losses.onRowLoss(host.id, rowKey, true);
      cluster.exemptions.onRowLoss(host, rowKey, true);
    }
  else {
    cluster.losses.onDatabaseLoss(host.id, "emptied");
    cluster.exemptions.onLoss(host);
    cluster.claims.markPossiblyStale(host.id);
  }
  file.restore(target.file.snapshot());
}
