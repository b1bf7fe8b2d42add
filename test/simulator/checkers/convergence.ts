import { compareBytes } from "../../../node/core/codec/bytes.ts";
import { departedOf, type RingMember } from "../../../node/core/ring/ring.ts";
import { HASH_BYTES, leafOf, LEAVES_PER_BLOCK, xorHash } from "../../../node/core/storage/merkle/leaves.ts";
import { TreeReader } from "../../../node/core/storage/merkle/tree.ts";
import { encodeRecord } from "../../../node/core/version/codec.ts";
import type { Cluster } from "../cluster.ts";
import type { DatabaseFile } from "../../support/virtual/world/simulated-disk.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { treeOnDisk } from "../../support/virtual/world/simulated-tree.ts";
import { rowKeyFor } from "./durable-records.ts";
import { hintOwners, countPendingHints } from "./hints.ts";
import { decodeValidRecord } from "./valid-record.ts";

/**
 * Checks convergence (I4) directly on the disks. All owners of a key must store the same bytes, and no node
 * may hold data for another node. Every Merkle tree must match its rows, so that equal rows imply equal
 * roots. The cluster must reach this state without client reads.
 */

/** Returns why the cluster has not converged, or undefined if it has. */
export function findDivergence(cluster: Cluster): string | undefined {
  // A node without a ring cannot know which peers to recover from, and no read quorum depends on it.
  const recovering = cluster.hosts.find(
    ({ node }) => node?.recovery.isRecovering === true && node.ring.current() !== undefined,
  );
  if (recovering !== undefined) return `${recovering.id.slice(-2)} is still recovering`;
  const ringProblem = cluster.changesRing ? findUnsettledRing(cluster) : undefined;
  if (ringProblem !== undefined) return ringProblem;
  const admissionProblem = findUnadmittedRingStore(cluster);
  if (admissionProblem !== undefined) return admissionProblem;
  for (const host of cluster.hosts) {
    const hintCount = countPendingHints(host);
    if (hintCount > 0)
      return `${host.id.slice(-2)} still holds ${hintCount} hints for ${hintOwners(host).join(" ")}`;
  }
  const difference = findReplicaDifference(cluster);
  if (difference !== undefined) return difference;
  return findInconsistentTree(cluster);
}

/**
 * A membership change must finish, and every running node that has a ring must learn of the result. Departed
 * nodes must also be released, which takes one more epoch, and an interrupted proposal may be decided in that
 * epoch instead.
 */
function findUnsettledRing(cluster: Cluster): string | undefined {
  const [latest, outdated] = cluster.hostsByActiveRing();
  const ring = latest?.node?.ring.current();
  if (ring === undefined) return "no node has an active ring";
  if (ring.change !== null) return `change ${ring.change.changeId} is in phase ${ring.change.phase}`;
  if (outdated !== undefined) return `${outdated.id.slice(-2)} has an outdated ring`;
  const [departed] = departedOf(ring);
  if (departed !== undefined) return `${departed.slice(-2)} has left but was not released`;
  const memberWithoutRing = ring.members.find(
    ({ id }) => cluster.host(id).node?.ring.current() === undefined,
  );
  return memberWithoutRing && `${memberWithoutRing.id.slice(-2)} is a member but has no ring`;
}

/**
 * A node that lost its ring store must be listed in the ring with its new one, even if so many did that this takes a
 * new generation.
 */
function findUnadmittedRingStore(cluster: Cluster): string | undefined {
  const ring = cluster.hostsByActiveRing()[0]?.node?.ring.current();
  const unlistedMember = ring?.members.find((member) => !isListed(cluster, member));
  return unlistedMember && `the ring store of ${unlistedMember.id.slice(-2)} has not been admitted`;
}

function isListed(cluster: Cluster, { id, ringStore }: RingMember): boolean {
  return cluster.host(id).node?.ring.ringStore() === ringStore;
}

/**
 * Caches the last inconsistency found in each file's Merkle tree, which remains until the file is written
 * again. This saves work because a corrupt leaf can survive hundreds of checks before the scrub repairs it. A
 * consistent tree is always checked again.
 */
const inconsistencyCache = new WeakMap<
  DatabaseFile,
  { readonly revision: number; readonly inconsistency: string }
>();

function findInconsistentTree({ hosts }: Cluster): string | undefined {
  const cachedHost = hosts.find(
    ({ disk: { data } }) => inconsistencyCache.get(data)?.revision === data.revision,
  );
  if (cachedHost !== undefined)
    return `on ${cachedHost.id.slice(-2)}, ${inconsistencyCache.get(cachedHost.disk.data)!.inconsistency}`;
  for (const { id, disk } of hosts) {
    const inconsistency = findInconsistentLeaf(disk.data);
    if (inconsistency === undefined) continue;
    inconsistencyCache.set(disk.data, { revision: disk.data.revision, inconsistency });
    return `on ${id.slice(-2)}, ${inconsistency}`;
  }
  return undefined;
}

/** Describes the first difference between the replicas of any key. */
export function findReplicaDifference(
  cluster: Cluster,
  keys: Iterable<string> = cluster.keys,
): string | undefined {
  for (const key of keys) {
    const difference = findKeyDifference(cluster, key);
    if (difference !== undefined) return difference;
  }
  return undefined;
}

function findKeyDifference(cluster: Cluster, key: string): string | undefined {
  const { owners } = cluster.preferenceList(key);
  const rowKey = rowKeyFor(key);
  const replicas = cluster.hosts.map((host) => ({ host, bytes: readReplicaBytes(cluster, host, rowKey) }));
  // A corrupt row counts too, because its node still has to delete it.
  const nonOwner = cluster.hosts.find(({ id, disk }) => disk.data.rows.has(rowKey) && !owners.includes(id));
  if (nonOwner !== undefined) return `${nonOwner.id.slice(-2)} stores ${key} in data.db but is not an owner`;
  const first = replicas.find(({ bytes }) => bytes !== undefined);
  if (first === undefined) return undefined;
  const other = replicas.find(({ host, bytes }) => owners.includes(host.id) && !equal(bytes, first.bytes));
  if (other === undefined) return undefined;
  const problem = other.bytes === undefined ? "lacks" : "has different bytes for";
  return `${other.host.id.slice(-2)} ${problem} ${key}, compared with ${first.host.id.slice(-2)}`;
}

/**
 * Returns the bytes of a valid replica. A corrupt row counts as missing because no node may have a valid one
 * left. So does a purgeable record, because nodes do not purge it at the same moment.
 */
function readReplicaBytes({ expiry }: Cluster, host: SimulatedHost, rowKey: string): Uint8Array | undefined {
  const row = host.disk.data.rows.get(rowKey);
  const record = row && decodeValidRecord(row);
  if (record === undefined || expiry.isPurgeable(record)) return undefined;
  const swept = expiry.withoutExpired(record);
  return swept === record ? row!.record : encodeRecord(swept);
}

function equal(left: Uint8Array | undefined, right: Uint8Array | undefined): boolean {
  if (left === undefined || right === undefined) return left === right;
  return compareBytes(left, right) === 0;
}

/** Finds a leaf that is not the XOR of its rows' digests, or a block whose root does not match its leaves. */
export function findInconsistentLeaf(file: DatabaseFile): string | undefined {
  const tree = new TreeReader(treeOnDisk(file));
  const expected = new Map<number, { hash: Uint8Array; keys: number }>();
  for (const { position, digest } of file.rows.values()) {
    const leaf = expected.get(leafOf(position)) ?? { hash: new Uint8Array(HASH_BYTES), keys: 0 };
    xorHash(leaf.hash, 0, digest);
    leaf.keys += 1;
    expected.set(leafOf(position), leaf);
  }
  for (const block of tree.occupiedBlocks()) {
    if (!tree.block(block).recomputeRoot()) return `block ${block} does not match its leaves`;
    for (const { leaf } of tree.leaves({ first: block * LEAVES_PER_BLOCK, count: LEAVES_PER_BLOCK }))
      if (!expected.has(leaf)) return `leaf ${leaf} has a hash but no rows`;
  }
  for (const [leaf, { hash, keys }] of expected) {
    const leaves = tree.block(Math.floor(leaf / LEAVES_PER_BLOCK));
    if (compareBytes(leaves.hashOf(leaf), hash) !== 0) return `leaf ${leaf} does not match its rows`;
    if (leaves.keyCount(leaf) !== keys)
      return `leaf ${leaf} counts ${leaves.keyCount(leaf)} rows instead of ${keys}`;
  }
  return undefined;
}
