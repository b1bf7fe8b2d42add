import { randomBytes } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import type { AdminCluster } from "../../node/contract/cluster-types.ts";
import type { AdminRing } from "../../node/contract/admin-types.ts";
import { sharedLookMs } from "../../node/contract/shared-look.ts";
import type { DynamoClient } from "../dynamo-client.ts";
import { partPassed, placesAtStart, walkSegments } from "../export/segment-walk.ts";
import { BackupCipher } from "./backup-cipher.ts";
import type { BackupPlace } from "./backup-place.ts";
import { FileWriter } from "./file-writer.ts";
import { dataFolder, type Manifest, manifestName, newManifest } from "./manifest.ts";
import { OwnerPages } from "./owner-pages.ts";
import { SilentMembers } from "./silent-members.ts";
import { awaitHints } from "./undelivered-hints.ts";

export interface BackupOrder {
  /** Without retries of its own: this repeats what fails. */
  readonly client: DynamoClient;
  readonly look: () => Promise<AdminCluster>;
  readonly ring: AdminRing;
  readonly place: BackupPlace;
  /** The public keys whose owners can read the backup. If there is none, it is not encrypted. */
  readonly encryptTo: readonly string[];
  readonly onPage: (progress: BackupProgress) => void;
}

export interface BackupProgress {
  /** Of the store, from 0 to 1. */
  readonly part: number;
  readonly keys: number;
}

/** Nodes shorten the pages and rest while they have other clients (node/http/kv/scan-pace.ts). */
const PAGE_KEYS = 200;
const PAGES_AT_ONCE = 1;
/** In a large cluster there can be thousands. These few lead to the reason. */
const UNDELIVERED_TOLD_MAX = 5;

/**
 * Copies every key to `place`. The manifest comes last. So a backup that was ended does not count, and the
 * next one begins from the start. Rejects with the first error that stays.
 */
export async function takeBackup({
  client,
  look,
  ring,
  place,
  encryptTo,
  onPage,
}: BackupOrder): Promise<Manifest> {
  const secret = encryptTo.length === 0 ? undefined : BackupCipher.forNew(encryptTo);
  const begun = new Date();
  const { clusterId, buckets, parameters } = ring;
  const id = `${begun.toISOString().replaceAll(/[-:.]/g, "")}-${randomBytes(3).toString("hex")}`;
  const cluster = await look();
  const { undelivered, silent, lookAgain } = await watchMembers({ look, ring }, cluster);
  // After a recovery there can be fewer members than copies.
  const replicas = Math.min(
    parameters.replicas,
    ring.members.filter(({ state }) => state !== "joining").length,
  );
  const writeQuorum = Math.min(replicas, cluster.ring?.writeQuorum ?? 1);
  const pages = new OwnerPages((options) => client.scan({ ...options, limit: PAGE_KEYS }), {
    replicas,
    writeQuorum,
  });
  const places = placesAtStart();
  const writer = new FileWriter(place, { folder: `${dataFolder(clusterId)}${id}/`, cipher: secret?.cipher });
  await walkSegments(
    places,
    (page) => pages.read(page),
    async (entries, segment) => {
      await writer.add(entries, { segment, isLast: places[segment] === null });
      if (pages.fewest < replicas) await lookAgain();
      onPage({ part: partPassed(places), keys: writer.keys });
    },
    PAGES_AT_ONCE,
  ).catch(async (error: unknown) => {
    // Only a backup that succeeds prunes. On a full volume, these files would let every later one fail.
    await writer.discard();
    throw error;
  });
  const { files, keys } = writer;
  const doubts = [
    ...doubtsAbout(pages.fewest, { replicas, writeQuorum }),
    ...silent.doubts(writeQuorum),
    ...undelivered.slice(0, UNDELIVERED_TOLD_MAX),
  ];
  const manifest = newManifest({
    id,
    clusterId,
    begun: begun.toISOString(),
    ended: new Date().toISOString(),
    complete: doubts.length === 0,
    doubts,
    keys,
    bytes: files.reduce((sum, file) => sum + file.bytes, 0),
    buckets,
    encryption: secret?.encryption,
    files,
  });
  await place.write(manifestName(manifest), Buffer.from(`${JSON.stringify(manifest, undefined, 1)}\n`));
  return manifest;
}

/** Waits for hints. Afterwards, call `lookAgain` while owners are missing: it notes who is silent then. */
async function watchMembers({ look, ring }: Pick<BackupOrder, "look" | "ring">, { nodes }: AdminCluster) {
  const hasStandIns = ring.members.length > ring.parameters.replicas;
  const lookMs = sharedLookMs(nodes.length);
  // A look that is older than the backup lacks the latest hints.
  if (hasStandIns) await pause(lookMs);
  const silent = new SilentMembers();
  const undelivered = await awaitHints(async () => {
    const cluster = await look();
    silent.sawAtStart(cluster);
    return cluster;
  });
  let lookedMs = -Infinity;
  const lookAgain = async (): Promise<void> => {
    if (!hasStandIns || performance.now() - lookedMs < lookMs) return;
    silent.sawLater(await look());
    lookedMs = performance.now();
  };
  return { undelivered, silent, lookAgain };
}

/** Of N owners, any N−W+1 have a write that W have. */
export function doubtsAbout(
  fewest: number,
  { replicas, writeQuorum }: { replicas: number; writeQuorum: number },
): string[] {
  if (fewest > replicas - writeQuorum) return [];
  return [`only ${fewest} of ${replicas} owners answered for some keys`];
}
