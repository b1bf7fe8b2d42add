import { compareBytes, toLatin1 } from "../../codec/bytes.ts";
import type { NodeId } from "../../node-id.ts";
import type { PageQuery, PageRead, PageRow } from "../../ports/scan.ts";
import { survivingOwnersOf } from "../../ring/preference-list.ts";
import { partitionOf } from "../../ring/ring.ts";
import { PAGE } from "../../rpc/replica-endpoints.ts";
import { remainingMs, type RequestPlan } from "../quorum/plan.ts";
import { type Listing, type OwnerList, type PageDeps, queryOwner, type RowOrder } from "./page.ts";

/**
 * Accounts for the rows that owners could not list, because they are corrupt or loss markers. Such a row has no name, and
 * another owner's list may omit it because its copy belongs to another bucket. So all owners are asked for that position.
 *
 * Invariant: a page passes a damaged row only if it knows the row's name or counts it as unreadable. A row is unreadable
 * if no owner has an intact copy. While an owner is silent, only a loss marker is evidence of that. The exception is
 * a request with `r=1`, which settles for the owners that respond. Otherwise one corrupt row would prevent the backup of
 * a last survivor.
 */

export type OwnerRead = Extract<PageRead, { kind: "read" }>;

interface Selection {
  readonly order: RowOrder;
  /** Whether the page can reach this position. */
  readonly covers: (position: Uint8Array) => boolean;
  /** Whether an owner with this row would have listed it. */
  readonly matches: (row: PageRow) => boolean;
}

/**
 * Returns the lists, plus one more with the intact copies of the damaged rows, which the page then reads with gets.
 * Returns undefined if a silent owner may have the only intact copy of a row. Sends nothing unless a row is damaged.
 */
export async function resolveDamage(
  reads: readonly OwnerRead[],
  { order, covers, matches }: Selection,
  plan: RequestPlan,
  deps: PageDeps,
): Promise<Omit<Listing, "complete"> | undefined> {
  const unnamed = byPosition(reads.flatMap(damagedIn).filter(covers));
  if (unnamed.size === 0) return { lists: reads, unreadable: [] };
  for (const { rows } of reads) for (const { position } of rows) unnamed.delete(toLatin1(position));

  const asked = new Map<NodeId, Uint8Array[]>();
  for (const position of [...unnamed.values()].sort(compareBytes))
    for (const owner of survivingOwnersOf(deps.ring, partitionOf(position, plan.ring.parameters.partitions)))
      (asked.get(owner) ?? asked.set(owner, []).get(owner)!).push(position);
  const deadlineMs = plan.deadlineMs - remainingMs(plan, deps) / 2;
  const results = await Promise.all(
    [...asked].map(([owner, positions]) => readPositions(owner, positions, { ...plan, deadlineMs }, deps)),
  );
  const answers = results.flatMap((result) => result.answers);
  const copies = new Map(answers.flatMap(({ rows }) => rows).map((row) => [toLatin1(row.position), row]));
  for (const id of copies.keys()) unnamed.delete(id);

  const marked = byPosition([...reads, ...answers].flatMap(({ lost }) => lost));
  const unanswered = byPosition(results.flatMap((result) => result.unanswered));
  const mayHaveCopy = [...unnamed.keys()].some((id) => unanswered.has(id) && !marked.has(id));
  if (mayHaveCopy && plan.options.r !== 1) return undefined;
  const found: OwnerList = {
    rows: [...copies.values()]
      .filter(matches)
      .sort((a, b) => order.compare(a[order.cursor], b[order.cursor])),
    through: undefined,
  };
  return { lists: [...reads, found], unreadable: [...unnamed.values()] };
}

const POSITIONS_PER_QUERY = 1_000;
const ANY_NAME = { bucket: undefined, prefix: new Uint8Array(0), withItems: true };

/** @param positions ascending */
async function readPositions(
  owner: NodeId,
  positions: readonly Uint8Array[],
  plan: RequestPlan,
  deps: PageDeps,
): Promise<{ answers: OwnerRead[]; unanswered: readonly Uint8Array[] }> {
  const answers: OwnerRead[] = [];
  let unanswered = positions;
  while (unanswered.length > 0 && deps.isHealthy(owner) && remainingMs(plan, deps) > 0) {
    const batch = unanswered.slice(0, POSITIONS_PER_QUERY);
    const query: PageQuery = {
      ...ANY_NAME,
      ranges: batch.map((through) => ({ after: predecessorOf(through), through, content: "digests" })),
      maxRows: batch.length,
      maxBytes: 1024 * 1024,
    };
    const readLocally = () => deps.pages.readPage(query);
    const timeoutMs = remainingMs(plan, deps);
    const read = await queryOwner(owner, { endpoint: PAGE, query, readLocally, timeoutMs }, plan, deps);
    if (read.kind !== "read") break;
    answers.push(read);
    unanswered = unanswered.filter((position) => compareBytes(position, read.through ?? batch.at(-1)!) > 0);
  }
  return { answers, unanswered };
}

function damagedIn({ corrupt, lost }: OwnerRead): Uint8Array[] {
  return [...corrupt, ...lost];
}

function byPosition(positions: readonly Uint8Array[]): Map<string, Uint8Array> {
  return new Map(positions.map((position) => [toLatin1(position), position]));
}

function predecessorOf(position: Uint8Array): Uint8Array {
  const last = position.findLastIndex((byte) => byte > 0);
  return Uint8Array.from(position, (byte, i) => (i < last ? byte : i === last ? byte - 1 : 0xff));
}
