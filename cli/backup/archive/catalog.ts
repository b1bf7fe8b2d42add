import { decodeName } from "../../../client/entry.ts";
import { DynamoError } from "../../../client/errors.ts";
import { pathSegment } from "../../../client/http.ts";
import { parseBackupTime } from "../manifest.ts";
import type { BackupStorage } from "../storage.ts";

/**
 * What the file names of an archive say: its segments, its restore points, and the gaps between those.
 *
 * A segment holds consecutive pages of a bucket's change feed, and names the segment from whose cursor they were read.
 * A series is all that descends from one first segment. Two archivers may continue the same segment, so a series is a
 * tree. Every path from its root is what one consumer of the feed has seen, which is why archivers need no lock.
 *
 * Anybody who can write to the location can forge a name. segment.ts authenticates it.
 */

export interface ArchiveName {
  readonly clusterId: string;
  readonly bucket: string;
}

export interface SegmentName extends ArchiveName {
  /** The ID of the first segment. */
  readonly series: string;
  /** Has the form of a backup ID. Its time is the cluster's, from after the last page was read. */
  readonly id: string;
  /** Undefined for the first segment. */
  readonly parent: string | undefined;
  /** Set only if the feed had caught up, which makes the segment a restore point: when the next one was due. */
  readonly intervalSeconds: number | undefined;
}

const ROOT = "archive/";

/** A long bucket name continues in subdirectories, because a file name has at most 255 bytes. */
function directoryOf({ clusterId, bucket }: ArchiveName): string {
  return `${ROOT}${clusterId}/${pathSegment(bucket, "bucket").replaceAll(/.{200}(?=.)/g, "$&/+")}/`;
}

export function fileOf(segment: SegmentName): string {
  const { series, id, parent = "none", intervalSeconds } = segment;
  const kind = intervalSeconds === undefined ? "part" : `point-${intervalSeconds}s`;
  return `${directoryOf(segment)}${series}/${id}.after-${parent}.${kind}`;
}

const ID = String.raw`\d{8}T\d{9}Z-[0-9a-f]+`;
const FILE = new RegExp(
  String.raw`^${ROOT}([\w-]+)/(.+)/(${ID})/(${ID})\.after-(?:none|(${ID}))\.(?:part|point-(\d{1,9})s)$`,
);

/** Returns undefined for any other file, such as the temporary one of a write that was killed. */
function parseFile(file: string): SegmentName | undefined {
  const [, clusterId = "", directory = "", series = "", id = "", parent, interval] = FILE.exec(file) ?? [];
  const bucket = decodeName(directory.replaceAll("/+", ""));
  if (typeof bucket !== "string" || Number.isNaN(parseBackupTime(id) + parseBackupTime(parent ?? id)))
    return undefined;
  const intervalSeconds = interval === undefined ? undefined : Number(interval);
  const segment = { clusterId, bucket, series, id, parent, intervalSeconds };
  return fileOf(segment) === file ? segment : undefined;
}

/** When the segment with this ID ended, in ISO 8601. */
export function endOf(id: string): string {
  return new Date(parseBackupTime(id)).toISOString();
}

export function isPoint({ intervalSeconds }: SegmentName): boolean {
  return intervalSeconds !== undefined;
}

/** Allows for a round that is late. */
const SLACK_MS = 5_000;

/** A point stands for the time until the next but one was due. After that, the archive has a gap. */
function reaches({ id, intervalSeconds = 0 }: SegmentName, timeMs: number): boolean {
  return timeMs <= parseBackupTime(id) + 2_000 * intervalSeconds + SLACK_MS;
}

/** Times are ISO 8601. */
export interface Timeline {
  readonly ranges: { readonly from: string; to: string; points: number }[];
  /** `from` is the point before the gap and `to` the one after it, or null if there is none. */
  readonly gaps: { readonly from: string | null; readonly to: string | null; readonly reason: string }[];
}

/** The segments of one bucket. */
export class Catalog {
  readonly name: ArchiveName;
  /** Oldest first, like `intact`. */
  readonly segments: readonly SegmentName[];
  /** The segments whose ancestors are all listed. */
  readonly intact: readonly SegmentName[];
  readonly #byId: ReadonlyMap<string, SegmentName>;
  /** By the ID of a segment that is missing or descends from a missing one: which one that is, as `SERIES/ID`. */
  readonly #missing = new Map<string, string>();

  constructor(name: ArchiveName, segments: readonly SegmentName[]) {
    this.name = name;
    this.segments = segments.toSorted((a, b) => (a.id < b.id ? -1 : 1));
    this.#byId = new Map(segments.map((each) => [each.id, each]));
    const children = Map.groupBy(segments, ({ parent }) => parent);
    const descendants = (id: string | undefined): Set<SegmentName> => {
      const found = new Set(children.get(id));
      for (const each of found) for (const child of children.get(each.id) ?? []) found.add(child);
      return found;
    };
    const intact = descendants(undefined);
    this.intact = this.segments.filter((each) => intact.has(each));
    for (const { series, parent } of segments)
      if (parent !== undefined && !this.#byId.has(parent))
        for (const { id } of [{ id: parent }, ...descendants(parent)])
          this.#missing.set(id, `${series}/${parent}`);
  }

  /** The last intact point that had ended by this time, in milliseconds since the Unix epoch. */
  lastPoint(timeMs = Infinity): SegmentName | undefined {
    return this.intact.findLast((each) => isPoint(each) && parseBackupTime(each.id) <= timeMs);
  }

  /** An intact segment and its ancestors, newest first. */
  chainOf(segment: SegmentName): SegmentName[] {
    const chain = new Set([segment]);
    for (const { parent } of chain) if (parent !== undefined) chain.add(this.#byId.get(parent)!);
    return [...chain];
  }

  /** Like `lastPoint`, but throws DynamoError invalid_argument if that point cannot stand for this time. */
  choosePoint(timeMs: number): SegmentName {
    const point = this.lastPoint(timeMs);
    const missing = this.#findMissing(point, timeMs);
    if (point !== undefined && missing === undefined && reaches(point, timeMs)) return point;
    const next = this.intact.find((each) => isPoint(each) && parseBackupTime(each.id) > timeMs);
    const sentences = [
      `the archive of ${this.name.bucket} has no restore point for ${new Date(timeMs).toISOString()}` +
        (missing === undefined ? "" : `, because ${missing}`),
      point ? `To use the last one before that time, pass --at ${endOf(point.id)}` : "It has no earlier one",
      next ? `The next one is from ${endOf(next.id)}` : "It has no later one",
    ];
    throw new DynamoError(sentences.join(". "), { code: "invalid_argument" });
  }

  timeline(nowMs: number): Timeline {
    const { ranges, gaps }: Timeline = { ranges: [], gaps: [] };
    let last: SegmentName | undefined;
    for (const point of [...this.intact.filter(isPoint), undefined]) {
      const timeMs = point === undefined ? nowMs : parseBackupTime(point.id);
      const to = point === undefined ? null : endOf(point.id);
      const cause =
        point === undefined || point.series === last?.series
          ? "the archiver was not running, or a node was down"
          : "a new series had to begin";
      const reason = this.#findMissing(last, timeMs) ?? (last && !reaches(last, timeMs) ? cause : undefined);
      if (reason !== undefined) gaps.push({ from: ranges.at(-1)?.to ?? null, to, reason });
      if (to === null) break;
      if (last === undefined || reason !== undefined) ranges.push({ from: to, to, points: 0 });
      ranges.at(-1)!.to = to;
      ranges.at(-1)!.points += 1;
      last = point;
    }
    return { ranges, gaps };
  }

  /** Says which segment is missing, if that has cost a segment between a point and a later time. */
  #findMissing(point: SegmentName | undefined, timeMs: number): string | undefined {
    for (const [id, missing] of this.#missing)
      if (id > (point?.id ?? "") && parseBackupTime(id) <= timeMs) return `segment ${missing} is missing`;
    return undefined;
  }
}

/** Lists one archive, which may be empty. */
export async function readCatalog(storage: BackupStorage, name: ArchiveName): Promise<Catalog> {
  const segments = (await storage.list(directoryOf(name))).flatMap((file) => parseFile(file) ?? []);
  return new Catalog(
    name,
    segments.filter(({ bucket }) => bucket === name.bucket),
  );
}

/** Lists the archives of all clusters and buckets in a location. */
export async function readCatalogs(storage: BackupStorage): Promise<Catalog[]> {
  const segments = (await storage.list(ROOT)).flatMap((file) => parseFile(file) ?? []);
  return [...Map.groupBy(segments, directoryOf).values()].map((group) => {
    const { clusterId, bucket } = group[0]!;
    return new Catalog({ clusterId, bucket }, group);
  });
}
