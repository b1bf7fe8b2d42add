import { departedOf, type RingMember, votersOf } from "../../../node/core/ring/ring.ts";
import { HASH_BYTES, leafOf, LEAVES_PER_BLOCK, xorHash } from "../../../node/core/storage/merkle/leaves.ts";
import { TreeReader } from "../../../node/core/storage/merkle/tree.ts";
import { compareBytes } from "../../../node/core/version/record.ts";
import type { Cluster } from "../cluster.ts";
import type { DatabaseFile } from "../world/simulated-disk.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { treeOnDisk } from "../world/simulated-tree.ts";
import { placeOfKey } from "./durable-copies.ts";
import { hintOwners, hintsLeft } from "./hints.ts";
import { soundRecord } from "./sound-record.ts";

/**
 * Checks convergence (I4) directly on the disks. All owners of a key must store the same bytes, and no node
 * may hold data for another node. Every Merkle tree must match its rows, so that equal rows imply equal
 * roots. The cluster must reach this state without client reads.
 */

/** Returns why the cluster has not converged, or undefined if it has. */
export function divergence(cluster: Cluster): string | undefined {
  // A node without a ring cannot know which peers to recover from, and no read quorum depends on it.
  const recovering = cluster.hosts.find(
    ({ node }) => node?.recovery.isRecovering === true && node.ring.current() !== undefined,
  );
  if (recovering !== undefined) return `${recovering.id.slice(-2)} is still recovering`;
  const unchanged = cluster.changesRing ? ringLeft(cluster) : undefined;
  if (unchanged !== undefined) return unchanged;
  const unlisted = notAdmitted(cluster);
  if (unlisted !== undefined) return unlisted;
  for (const host of cluster.hosts) {
    const left = hintsLeft(host);
    if (left > 0) return `${host.id.slice(-2)} still keeps ${left} hints, for ${hintOwners(host).join(" ")}`;
  }
  const difference = differenceOfOwners(cluster);
  if (difference !== undefined) return difference;
  return wrongTree(cluster);
}

/**
 * A membership change must finish, and every running node that has a ring must learn of the result. Departed
 * nodes must also be released, which takes one more epoch, and an interrupted proposal may be decided in that
 * epoch instead.
 */
function ringLeft(cluster: Cluster): string | undefined {
  const [latest, behind] = cluster.servedRings();
  const ring = latest?.node?.ring.current();
  if (ring === undefined) return "nobody serves a ring";
  if (ring.change !== null) return `change ${ring.change.changeId} is in phase ${ring.change.phase}`;
  if (behind !== undefined) return `${behind.id.slice(-2)} serves an earlier ring`;
  const [departed] = departedOf(ring);
  if (departed !== undefined) return `${departed.slice(-2)} has left and is not released`;
  const lost = ring.members.find(({ id }) => cluster.host(id).node?.ring.current() === undefined);
  return lost && `${lost.id.slice(-2)} is a member and serves no ring`;
}

/**
 * A node that lost its ring store must be listed in the ring with its new one. The check is skipped if half
 * of the voters lost theirs, because only an administrator can recover the ring then.
 */
function notAdmitted(cluster: Cluster): string | undefined {
  const ring = cluster.servedRings()[0]?.node?.ring.current();
  if (ring === undefined) return undefined;
  const isListed = (member: RingMember): boolean =>
    cluster.host(member.id).node?.ring.ringStore() === member.ringStore;
  const voters = votersOf(ring);
  if (2 * voters.filter(isListed).length <= voters.length) return undefined;
  const waiting = ring.members.find((member) => !isListed(member));
  return waiting && `the ring store of ${waiting.id.slice(-2)} is not admitted`;
}

/**
 * Caches the last inconsistency found in each file's Merkle tree, which remains until the file is written
 * again. This saves work because a corrupt leaf can survive hundreds of checks before the scrub repairs it. A
 * consistent tree is always checked again.
 */
const knownWrong = new WeakMap<DatabaseFile, { readonly revision: number; readonly wrong: string }>();

function wrongTree({ hosts }: Cluster): string | undefined {
  const still = hosts.find(({ disk: { data } }) => knownWrong.get(data)?.revision === data.revision);
  if (still !== undefined) return `at ${still.id.slice(-2)} ${knownWrong.get(still.disk.data)!.wrong}`;
  for (const { id, disk } of hosts) {
    const wrong = wrongLeaf(disk.data);
    if (wrong === undefined) continue;
    knownWrong.set(disk.data, { revision: disk.data.revision, wrong });
    return `at ${id.slice(-2)} ${wrong}`;
  }
  return undefined;
}

/** Describes the first difference between the replicas of any key. */
export function differenceOfOwners(cluster: Cluster): string | undefined {
  for (const key of cluster.keys) {
    const difference = differenceOf(cluster, key);
    if (difference !== undefined) return difference;
  }
  return undefined;
}

function differenceOf(cluster: Cluster, key: string): string | undefined {
  const { owners } = cluster.preferenceList(key);
  const place = placeOfKey(key);
  const copies = cluster.hosts.map((host) => ({ host, copy: copyIn(cluster, host, place) }));
  // A corrupt row counts too, because its node still has to delete it.
  const stray = cluster.hosts.find(({ id, disk }) => disk.data.rows.has(place) && !owners.includes(id));
  if (stray !== undefined) return `${stray.id.slice(-2)} has ${key} among its own and is no owner`;
  const first = copies.find(({ copy }) => copy !== undefined);
  if (first === undefined) return undefined;
  const other = copies.find(({ host, copy }) => owners.includes(host.id) && !equal(copy, first.copy));
  if (other === undefined) return undefined;
  const what = other.copy === undefined ? "lacks" : "has other bytes of";
  return `${other.host.id.slice(-2)} ${what} ${key} than ${first.host.id.slice(-2)}`;
}

/**
 * Returns the bytes of a valid replica. A corrupt row counts as missing because no node may have a valid one
 * left. So does a purgeable record, because nodes do not purge it at the same moment.
 */
function copyIn({ ends }: Cluster, host: SimulatedHost, place: string): Uint8Array | undefined {
  const row = host.disk.data.rows.get(place);
  const record = row && soundRecord(row);
  return record === undefined || ends.isOver(record) ? undefined : row!.record;
}

function equal(left: Uint8Array | undefined, right: Uint8Array | undefined): boolean {
  if (left === undefined || right === undefined) return left === right;
  return compareBytes(left, right) === 0;
}

/** Finds a leaf that is not the XOR of its rows' digests, or a block whose root does not match its leaves. */
export function wrongLeaf(file: DatabaseFile): string | undefined {
  const tree = new TreeReader(treeOnDisk(file));
  const expected = new Map<number, { hash: Uint8Array; keys: number }>();
  for (const { position, digest } of file.rows.values()) {
    const leaf = expected.get(leafOf(position)) ?? { hash: new Uint8Array(HASH_BYTES), keys: 0 };
    xorHash(leaf.hash, 0, digest);
    leaf.keys += 1;
    expected.set(leafOf(position), leaf);
  }
  for (const block of tree.occupiedBlocks()) {
    if (!tree.block(block).sumAgain()) return `block ${block} is not the sum of its leaves`;
    for (const { leaf } of tree.leaves({ first: block * LEAVES_PER_BLOCK, count: LEAVES_PER_BLOCK }))
      if (!expected.has(leaf)) return `leaf ${leaf} has a hash and no rows`;
  }
  for (const [leaf, { hash, keys }] of expected) {
    const leaves = tree.block(Math.floor(leaf / LEAVES_PER_BLOCK));
    if (compareBytes(leaves.hashOf(leaf), hash) !== 0) return `leaf ${leaf} is not the sum of its rows`;
    if (leaves.keysOf(leaf) !== keys) return `leaf ${leaf} counts ${leaves.keysOf(leaf)} of ${keys} rows`;
  }
  return undefined;
}
