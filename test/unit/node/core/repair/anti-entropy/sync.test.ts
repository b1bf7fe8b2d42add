import { expect } from "chai";
import * as fc from "fast-check";
import { type ReadPage, RowComparison } from "../../../../../../node/core/repair/anti-entropy/sync.ts";

/** Maps each row's position to its digest, both abbreviated to numbers. */
type Rows = ReadonlyMap<number, number>;

function bytes(n: number): Uint8Array {
  return new Uint8Array(16).fill(n >> 8, 14, 15).fill(n, 15);
}

function paginate(rows: Rows, size: number, cursors: number[] = []): ReadPage {
  const all = [...rows].sort(([left], [right]) => left - right);
  return (after) => {
    const from = after === undefined ? -1 : (after[14]! << 8) | after[15]!;
    cursors.push(from);
    const rest = all.filter(([position]) => position > from);
    const page = rest
      .slice(0, size)
      .map(([position, digest]) => ({ position: bytes(position), digest: bytes(digest) }));
    return Promise.resolve({ rows: page, next: rest.length > size ? page.at(-1)!.position : undefined });
  };
}

const rowSets = fc
  .array(fc.tuple(fc.nat({ max: 60 }), fc.nat({ max: 2 })), { maxLength: 40 })
  .map((entries): Rows => new Map(entries));

describe("row comparison", () => {
  it("finds each difference once and in ascending order, for any page sizes", async () => {
    const sizes = fc.integer({ min: 1, max: 9 });
    await fc.assert(
      fc.property(rowSets, rowSets, sizes, sizes, sizes, async (local, remote, a, b, limit) => {
        const comparison = new RowComparison(paginate(local, a), paginate(remote, b));
        const found: [number, string][] = [];
        while (!comparison.isDone) {
          const differing = await comparison.next(limit);
          found.push(...differing.map(({ position, side }): [number, string] => [position[15]!, side]));
        }
        const expected = Array.from({ length: 61 }, (_, n): [number, string][] => {
          if (local.get(n) === remote.get(n)) return [];
          return [[n, local.has(n) ? (remote.has(n) ? "both" : "ours") : "theirs"]];
        }).flat();
        expect(found).to.deep.equal(expected);
        expect(comparison.rowsCompared).to.equal(local.size + remote.size);
      }),
    );
  });

  it("reads each page once, and one per call, even if one side has far more rows", async () => {
    const many: Rows = new Map(Array.from({ length: 500 }, (_, n) => [n, 0]));
    const cursors: number[] = [];
    const comparison = new RowComparison(paginate(many, 50), paginate(new Map([[499, 0]]), 50, cursors));
    const counts: number[] = [];
    while (!comparison.isDone) counts.push((await comparison.next(1_000)).length);
    expect(counts).to.deep.equal([...Array<number>(9).fill(50), 49]);
    expect(cursors).to.deep.equal([-1]);
  });

  it("fails if the peer's cursor does not advance", async () => {
    const stuck: ReadPage = () => Promise.resolve({ rows: [], next: bytes(7) });
    const comparison = new RowComparison(paginate(new Map(), 5), stuck);
    const failure = await comparison.next(1).then(
      () => undefined,
      (error: unknown) => error,
    );
    expect(String(failure)).to.include("row cursor did not advance");
  });
});
