import { expect } from "chai";
import { RowWatch } from "../../../../../../node/core/storage/writer/row-watch.ts";

const positionAt = (n: number): Uint8Array => {
  const position = new Uint8Array(16);
  new DataView(position.buffer).setUint32(0, n);
  return position;
};

describe("RowWatch", () => {
  let watch: RowWatch;
  beforeEach(() => {
    watch = new RowWatch(() => "a");
  });

  it("reports a row as unchanged until it is written", () => {
    const mark = watch.begin([positionAt(1), positionAt(2)], 0);
    expect(watch.isUnchangedSince(positionAt(1), mark)).to.equal(true);
    watch.changed(positionAt(1));
    expect(watch.isUnchangedSince(positionAt(1), mark)).to.equal(false);
    expect(watch.isUnchangedSince(positionAt(2), mark)).to.equal(true);
  });

  it("does not report a row as unchanged if it was not watched since the mark", () => {
    const early = watch.begin([positionAt(1)], 0);
    expect(watch.isUnchangedSince(positionAt(2), early)).to.equal(false);
    const late = watch.begin([positionAt(2)], 0);
    expect(watch.isUnchangedSince(positionAt(2), early)).to.equal(false);
    expect(watch.isUnchangedSince(positionAt(2), late)).to.equal(true);
  });

  it("still reports a write to an earlier round after a later round has begun", () => {
    const first = watch.begin([positionAt(1)], 0);
    watch.changed(positionAt(1));
    const second = watch.begin([positionAt(1)], 0);
    expect(watch.isUnchangedSince(positionAt(1), first)).to.equal(false);
    expect(watch.isUnchangedSince(positionAt(1), second)).to.equal(true);
  });

  it("reports no row as unchanged for another process's mark, or after rows changed without a write", () => {
    const mark = watch.begin([positionAt(1)], 0);
    const other = new RowWatch(() => "b");
    other.begin([positionAt(1)], 0);
    expect(other.isUnchangedSince(positionAt(1), mark)).to.equal(false);
    watch.clear();
    expect(watch.isUnchangedSince(positionAt(1), mark)).to.equal(false);
  });

  it("does not report a released row as unchanged, even if it is watched again", () => {
    const mark = watch.begin([positionAt(1)], 0);
    watch.release(positionAt(1));
    expect(watch.isUnchangedSince(positionAt(1), mark)).to.equal(false);
    watch.begin([positionAt(1)], 0);
    expect(watch.isUnchangedSince(positionAt(1), mark)).to.equal(false);
  });

  it("limits the number of watched rows, and evicts old ones for new ones", () => {
    const many = Array.from({ length: 65_536 }, (_, n) => positionAt(n));
    watch.begin(many, 0);
    const full = watch.begin([positionAt(100_000)], 1_000);
    expect(watch.isUnchangedSince(positionAt(100_000), full)).to.equal(false);
    const later = watch.begin([positionAt(100_000)], 900_000);
    expect(watch.isUnchangedSince(positionAt(100_000), later)).to.equal(true);
    expect(watch.isUnchangedSince(positionAt(0), later)).to.equal(false);
  });
});
