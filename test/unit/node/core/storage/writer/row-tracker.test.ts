import { hash } from "node:crypto";
import { expect } from "chai";
import {
  MAX_PARTITION_TAGS,
  MAX_TRACKED_ROWS,
  RowTracker,
} from "../../../../../../node/core/storage/writer/row-tracker.ts";

const positionAt = (n: number): Uint8Array => hash("md5", String(n), "buffer");

/** Positions that differ only in their tags. */
const inSameSet = (tag: number): Uint8Array => new Uint8Array(16).fill(tag, 12, 13);

describe("RowTracker", () => {
  let tracker: RowTracker;
  beforeEach(() => {
    tracker = new RowTracker(() => "a");
  });

  describe("surveys", () => {
    const request = { partitionCount: 4_096, since: undefined };
    /** Rows of partition 0 with the tags 0, 1, 2 and so on. */
    const rows = (count: number) =>
      Array.from({ length: count }, (_, n) => inSameSet(n).fill(n >> 8, 11, 12));
    const keysOf = (partition: number) =>
      tracker.survey(partition, { ...request, since: tracker.mark() }, () => []);

    it("do not know the keys of a partition that has too many, or whose tracking has ended since the mark", () => {
      const interruptions = [
        () => rows(MAX_PARTITION_TAGS).forEach((position) => tracker.changed(position)),
        () => tracker.survey(0, request, () => []),
        () => tracker.clear(),
      ];
      for (const interrupt of interruptions) {
        tracker.survey(0, request, () => rows(2));
        const second = { ...request, since: tracker.mark() };
        expect(tracker.survey(0, second, () => [inSameSet(9)])).to.deep.equal([0, 1, 9]);
        interrupt();
        expect(tracker.survey(0, second, () => [])).to.equal(undefined);
      }
    });

    it("do not take a truncated list for complete if it lacks a corrupt index entry", () => {
      tracker.survey(0, request, (limit) => rows(limit - 1));
      expect(keysOf(0)).to.equal(undefined);
    });

    it("know many keys of a busy partition, and stop tracking the oldest when memory runs out", () => {
      const many = rows(10_000);
      for (let partition = 0; partition < 27; partition++) tracker.survey(partition, request, () => many);
      expect([0, 1, 26].map((partition) => keysOf(partition)?.length)).to.deep.equal([
        undefined,
        10_000,
        10_000,
      ]);
    });
  });

  it("reports a row as unchanged until it is written", () => {
    const mark = tracker.begin([positionAt(1), positionAt(2)]);
    expect(tracker.isUnchangedSince(positionAt(1), mark)).to.equal(true);
    tracker.release(positionAt(1));
    expect(tracker.isUnchangedSince(positionAt(1), mark)).to.equal(false);
    expect(tracker.isUnchangedSince(positionAt(2), mark)).to.equal(true);
  });

  it("does not report a row as unchanged if it was not tracked since the mark", () => {
    const early = tracker.begin([positionAt(1)]);
    expect(tracker.isUnchangedSince(positionAt(2), early)).to.equal(false);
    const late = tracker.begin([positionAt(2)]);
    expect(tracker.isUnchangedSince(positionAt(2), early)).to.equal(false);
    expect(tracker.isUnchangedSince(positionAt(2), late)).to.equal(true);
  });

  it("still reports a write to an earlier round after a later round has begun", () => {
    const first = tracker.begin([positionAt(1)]);
    tracker.release(positionAt(1));
    const second = tracker.begin([positionAt(1)]);
    expect(tracker.isUnchangedSince(positionAt(1), first)).to.equal(false);
    expect(tracker.isUnchangedSince(positionAt(1), second)).to.equal(true);
  });

  it("reports no row as unchanged for another process's mark, or after rows changed without a write", () => {
    const mark = tracker.begin([positionAt(1)]);
    const other = new RowTracker(() => "b");
    other.begin([positionAt(1)]);
    expect(other.isUnchangedSince(positionAt(1), mark)).to.equal(false);
    tracker.clear();
    expect(tracker.isUnchangedSince(positionAt(1), mark)).to.equal(false);
  });

  it("does not miss a write to a row that shares its entry with another row", () => {
    const [one, other] = [inSameSet(1), inSameSet(1).fill(7, 0, 1)];
    const mark = tracker.begin([one]);
    tracker.release(one);
    tracker.begin([other]);
    expect(tracker.isUnchangedSince(one, mark)).to.equal(false);
  });

  it("evicts the oldest row of a full set, which then counts as changed", () => {
    const positions = Array.from({ length: 17 }, (_, tag) => inSameSet(tag));
    const marks = positions.map((position) => tracker.begin([position]));
    const changed = positions.filter((position, i) => !tracker.isUnchangedSince(position, marks[i]!));
    expect(changed).to.deep.equal([positions[0]]);
  });

  it("retains nearly all rows at its limit", () => {
    // The shards are independent, so one of them stands for all.
    const positions = Array.from({ length: MAX_TRACKED_ROWS / 256 }, (_, n) => positionAt(n).fill(0, 15));
    const mark = tracker.begin(positions);
    const retained = positions.filter((position) => tracker.isUnchangedSince(position, mark));
    expect(retained.length / positions.length).to.be.above(0.98);
  });
});
