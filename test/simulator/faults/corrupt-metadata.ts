import type { NodeId } from "../../../node/core/node-id.ts";
import { AckLog, decodeAckLog, encodeAckLog } from "../../../node/core/repair/recovery/ack-log.ts";
import { decodeIdentity, encodeIdentity } from "../../../node/core/storage/identity-codec.ts";
import type { Cluster } from "../cluster.ts";
import type { Scenario } from "../scenario.ts";
import { SeededRandom } from "../../support/seeded-random.ts";
import type { DatabaseFile } from "../../support/virtual/world/simulated-disk.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { treeOnDisk } from "../../support/virtual/world/simulated-tree.ts";

/**
 * A fault that restarts a node with corrupt metadata. The `…_bit` variants are detected by a checksum. The
 * `false_…` variants have a valid checksum, as after a bug or a memory error, so the node presents the values
 * to its peers as correct.
 */
export interface CorruptMetadata {
  readonly kind: "corrupt_metadata";
  readonly node: NodeId;
  readonly variant: "identity_bit" | "acknowledgements_bit" | "false_gc_clock" | "false_acknowledgements";
  readonly downMs: number;
  readonly choice: number;
}

/**
 * All metadata faults of a seed target the same node, because the protocol tolerates false claims from only
 * one.
 */
export function generateCorruptMetadata(
  { nodes, dataLossNodes }: Scenario,
  random: SeededRandom,
): CorruptMetadata {
  const [node = nodes[0]!.id] = dataLossNodes;
  const variant = random.pick<CorruptMetadata["variant"]>([
    "acknowledgements_bit",
    "false_acknowledgements",
    // A corrupt identity row may cost the node its data, so it counts against the fault budget.
    ...(dataLossNodes.size > 0 ? (["identity_bit", "identity_bit"] as const) : []),
    // If a second node can lose its disk, the false GC epoch may be the only one available for it to adopt.
    ...(dataLossNodes.size <= 1 ? (["false_gc_clock", "false_gc_clock"] as const) : []),
  ]);
  return { kind: "corrupt_metadata", node, variant, downMs: random.skewed(20, 2_000), choice: random.u32() };
}

/** Applies the fault to the host's disk. The host must be down. */
export function corruptMetadata(cluster: Cluster, { node, variant, choice }: CorruptMetadata): void {
  const host = cluster.host(node);
  const random = SeededRandom.fromSeed(choice);
  if (variant === "identity_bit") return flipIdentityBit(cluster, host, random);
  if (variant === "false_gc_clock") return falsifyGcEpoch(cluster, host, random);
  const { acknowledgments } = host.disk;
  if (acknowledgments === undefined) return;
  if (variant === "false_acknowledgements") return falsifyAcknowledgments(cluster, host, random);
  // Most random bit flips break the JSON or change nothing important, so half of the time flip store ID
  // digits, which leaves a plausible file.
  const text = Buffer.from(acknowledgments).toString("latin1");
  const flip = (digit: string): string => String(Number(digit) ^ 1);
  host.disk.acknowledgments = random.chance(0.5)
    ? Uint8Array.from(Buffer.from(text.replaceAll(/(?<="storeId":"[a-f]*)\d/g, flip), "latin1"))
    : flipBit(acknowledgments, random);
  cluster.marks.hit("bit flipped in acknowledgments");
}

/**
 * The simulated disk stores decoded identities, so the row is encoded and decoded with the real codec here.
 */
function flipIdentityBit(cluster: Cluster, host: SimulatedHost, random: SeededRandom): void {
  const name = random.chance(0.8) ? "data" : "hints";
  const identity = treeOnDisk(host.disk[name]).identity();
  if (identity === undefined) return;
  const bytes = flipBit(encodeIdentity(identity, simulatedHash), random);
  host.disk[name].replaceIdentity(decodeIdentity(bytes, simulatedHash));
  if (name === "data") cluster.losses.onDatabaseLoss(host.id, "emptied");
  if (name === "data") cluster.exemptions.onLoss(host);
  if (name === "hints") cluster.rings.onHintsReplaced(host.id);
  cluster.recordDataLoss(host);
  cluster.claims.markPossiblyStale(host.id);
  cluster.marks.hit("bit flipped in an identity row");
}

function falsifyGcEpoch(cluster: Cluster, host: SimulatedHost, random: SeededRandom): void {
  const files = cluster.hosts.flatMap(({ disk }) => [disk.data, disk.hints]);
  const falseEpoch =
    Math.max(...files.map((file) => readGcEpochs(file).reached)) + random.pick([1, 2 ** 20, 2 ** 42]);
  for (const file of [host.disk.data, host.disk.hints]) {
    const identity = treeOnDisk(file).identity();
    if (identity !== undefined)
      file.replaceIdentity({ ...identity, gcEpoch: { reached: falseEpoch, passed: falseEpoch } });
  }
  cluster.claims.markFalseGcEpoch(host.id, falseEpoch);
  cluster.marks.hit("false GC epoch");
  acceptFalseGcEpoch(cluster, falseEpoch, random.between(2_000, 5_000));
}

/** Call after a snapshot was restored, which can bring back a false GC epoch that had been lost with its database. */
export function acceptRestoredGcEpoch(cluster: Cluster, { disk }: SimulatedHost): void {
  for (const passed of new Set([disk.data, disk.hints].map((file) => readGcEpochs(file).passed)))
    if (cluster.claims.isFalseGcEpoch(passed)) acceptFalseGcEpoch(cluster, passed, 2_000);
}

/** The nodes cannot distinguish a false GC epoch from a restore of all other nodes, so an administrator has to decide. */
function acceptFalseGcEpoch(cluster: Cluster, falseEpoch: number, delayMs: number): void {
  const files = cluster.hosts.flatMap(({ disk }) => [disk.data, disk.hints]);
  const resolve = (): void => {
    const isClaimed = files.some((file) => readGcEpochs(file).passed >= falseEpoch);
    if (!isClaimed || files.every((file) => readGcEpochs(file).reached >= falseEpoch)) return;
    for (const { node } of cluster.hosts) void node?.recovery.staleData.acceptStaleData();
    cluster.loop.after(ADMINISTRATOR_RETRY_MS, resolve);
  };
  cluster.loop.after(delayMs, resolve);
  cluster.recordRequest(cluster.loop.nowMs + delayMs + ADMINISTRATOR_RETRY_MS);
}

const ADMINISTRATOR_RETRY_MS = 1_000;

function readGcEpochs(file: DatabaseFile) {
  return treeOnDisk(file).identity()?.gcEpoch ?? { reached: 0, passed: 0 };
}

/** Makes the host claim that every peer once had a different database or more commits. */
function falsifyAcknowledgments(cluster: Cluster, host: SimulatedHost, random: SeededRandom): void {
  const actual = decodeAckLog(host.disk.acknowledgments!, simulatedHash);
  if (actual === undefined) return;
  const falsified = new AckLog();
  for (const peer of actual.nodes())
    for (const point of actual.pointsOf(peer)) {
      const id = random.u32().toString(16).padStart(16, "0");
      const sequence = point.sequence + 1_000;
      const error = random.pick([{ sequence }, { storeId: id }, { runId: id, sequence }]);
      falsified.acknowledged(peer, peer === host.id ? point : { ...point, ...error });
    }
  host.disk.acknowledgments = encodeAckLog(falsified, simulatedHash);
  cluster.claims.markFalseAcknowledgments(host.id);
  cluster.marks.hit("false acknowledgments");
}

function flipBit(bytes: Uint8Array, random: SeededRandom): Uint8Array {
  const flipped = bytes.slice();
  const index = random.below(flipped.length);
  flipped[index] = flipped[index]! ^ (1 << random.below(8));
  return flipped;
}
