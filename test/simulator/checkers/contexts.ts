import { ByteReader } from "../../../node/core/codec/bytes.ts";
import { positionOf } from "../../../node/core/ring/ring.ts";
import { readVectorClock } from "../../../node/core/version/codec.ts";
import { openContext } from "../../../node/core/version/context.ts";
import { type VectorClock, covers, includes } from "../../../node/core/version/vector-clock.ts";
import type { Cluster } from "../cluster.ts";
import { BUCKET } from "../workload/bucket.ts";
import { type KnownDot, nameOf } from "../workload/dot-registry.ts";
import type { WriteOperation } from "../workload/history.ts";
import { simulatedHash } from "../world/simulated-hash.ts";

/** Checks that the causal contexts returned by reads and writes cover exactly the expected dots (I2). */


/** The format version, key ID and MAC precede the vector clock (version/context.ts). */
const CONTEXT_HEADER_BYTES = 18;

/** Decodes the vector clock of a context without verifying its signature. */
export function coverageOf(context: Uint8Array): VectorClock {
  if (context.length === 0) return { vector: new Map(), loose: new Map() };
  return readVectorClock(new ByteReader(context.subarray(CONTEXT_HEADER_BYTES)));
}

/** Whether the context has a valid signature for this key and cluster. */
export function isSealedFor(key: string, context: Uint8Array, clusterId: string): boolean {
  const position = positionOf({ bucket: BUCKET, key: new TextEncoder().encode(key) }, simulatedHash);
  return openContext(context, { clusterId, position }, simulatedHash).ok;
}

/**
 * Checks the context of a read. It must cover every returned value, and otherwise only writes that a covered
 * write superseded. With any additional dot, a later put with this context would discard a write that no
 * client has read.
 */
export function checkShownContext(
  cluster: Cluster,
  { key, coverage, shown }: { key: string; coverage: VectorClock; shown: ReadonlySet<string> },
): void {
  const { registry } = cluster;
  const invented = registry.inventedBy(key, coverage);
  if (invented.length > 0)
    cluster.violated("context_covers_too_much", `${key}: nobody minted ${invented.join(" ")}`);
  const covered = registry.covered(key, coverage);
  for (const known of covered) {
    if (known.tombstone || shown.has(known.writeId) || isSuperseded(cluster, known, covered)) continue;
    if (cluster.ends.mayHaveEnded(known.writeId)) continue;
    const expires = cluster.history.write(known.writeId)?.ttlMs !== undefined;
    // A node that has just started may have the wrong cluster time and treat the value as expired.
    if (expires && !cluster.ends.isTimeKnown) continue;
    const detail = `${key}: the read covers ${known.writeId} (${nameOf(known.dot)}) and did not show it`;
    cluster.violated(expires ? "expired_too_early" : "context_covers_too_much", detail);
  }
  for (const id of shown) {
    if (!registry.dotsOf(id).some(({ dot }) => covers(coverage, dot))) {
      cluster.violated("context_covers_too_little", `${key}: the read shows ${id} and does not cover it`);
    }
  }
}

/**
 * Whether another covered write superseded this one, that is, was sent with a context that covered it. If a
 * retry allocated a second dot for this write, covering either dot is enough.
 */
export function isSuperseded(
  { history, registry }: Cluster,
  known: KnownDot,
  covered: readonly KnownDot[],
): boolean {
  const twins = registry.dotsOf(known.writeId);
  return covered.some((other) => {
    const writer = history.write(other.writeId);
    if (writer === undefined || other === known) return false;
    const { seen } = writer;
    if (seen !== undefined) return twins.some(({ dot }) => covers(seen, dot));
    // A delete without a context reads again in every attempt but keeps one dot, so it may have read anything
    // that was written before it settled.
    const untilMs = Math.max(writer.overMs, other.firstSeenMs);
    return other.writeId !== known.writeId && twins.some(({ firstSeenMs }) => firstSeenMs <= untilMs);
  });
}

/**
 * Checks the context returned for a write: it must cover the client's context and the write's own dot, and
 * nothing else.
 */
export function checkWrittenContext(cluster: Cluster, operation: WriteOperation): void {
  const { registry } = cluster;
  const { id, key, seen, answered } = operation;
  if (answered === undefined || seen === undefined) return;
  if (!includes(answered, seen)) {
    cluster.violated(
      "context_covers_too_little",
      `${id} of ${key}: the answer forgets what the client had seen`,
    );
  }
  const added = registry.covered(key, answered).filter(({ dot }) => !covers(seen, dot));
  const strangers = added
    .filter(({ writeId }) => writeId !== id)
    .map(({ dot, writeId }) => `${nameOf(dot)} (${writeId})`);
  strangers.push(...registry.inventedBy(key, answered));
  if (strangers.length > 0 || added.length > 1) {
    cluster.violated(
      "context_covers_too_much",
      `${id} of ${key}: the answer also covers ${strangers.join(" ")}`,
    );
  }
  if (registry.covered(key, answered).every(({ writeId }) => writeId !== id)) {
    cluster.violated("context_covers_too_little", `${id} of ${key}: the answer does not cover the write`);
  }
}
