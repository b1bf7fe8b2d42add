import { expect } from "chai";
import type { PageRow } from "../../../../../node/core/bytes/page-shapes.ts";
import { endOfPage, mergeLists, type OwnerList } from "../../../../../node/core/coordinator/page-merge.ts";
import { compareBytes } from "../../../../../node/core/version/record.ts";
import { mulberry } from "../ring/seeded.ts";
import { scaled } from "../../../../property-defaults.ts";

/**
 * Pages over keys that three owners hold, each with other gaps. Two of them are asked, and each stops where
 * it likes. Every write is on two or three owners. So the right pages show each key whose latest write is a
 * value: once, in order, and no deleted one.
 */
interface Write {
  readonly version: number;
  readonly isLive: boolean;
}

const OWNERS = [0, 1, 2];
const R = 2;
const KEYS = 25;
const END = positionOf(KEYS);
const nothing = new Uint8Array(0);

function positionOf(key: number): Uint8Array {
  return new Uint8Array(16).fill(key + 1);
}

function keyAt(position: Uint8Array): number {
  return position[0]! - 1;
}

interface Rules {
  readonly end: typeof endOfPage;
  /** Whether one list is enough to show a record. */
  readonly takesAny: boolean;
}

function isRight(seed: number, rules: Rules): boolean {
  const random = mulberry(seed);
  const below = (n: number): number => Math.floor(random() * n);
  const some = (count: number): number[] => {
    const left = [...OWNERS];
    return Array.from({ length: count }, () => left.splice(below(left.length), 1)[0]!);
  };
  const held = OWNERS.map(() => new Map<number, Write>());
  const latest = new Map<number, Write>();
  for (let version = 1; version <= 40; version++) {
    const key = below(KEYS);
    const write = { version, isLive: random() < 0.6 };
    latest.set(key, write);
    for (const owner of some(random() < 0.4 ? 2 : 3)) held[owner]!.set(key, write);
  }
  const get = (key: number): Write | undefined =>
    some(R)
      .flatMap((owner) => held[owner]!.get(key) ?? [])
      .sort((a, b) => b.version - a.version)[0];

  const shown: [number, number][] = [];
  for (let after = new Uint8Array(16) as Uint8Array; compareBytes(after, END) < 0;) {
    const lists = some(R).map((owner) => listOf(held[owner]!, after, 1 + below(6)));
    const end = rules.end(lists, END);
    for (const { position, record } of mergeLists(lists, { end, r: R })) {
      const key = keyAt(position);
      const listed = rules.takesAny ? firstOf(lists, position) : record;
      const version = listed === undefined ? get(key)?.version : listed[0];
      const write = held.map((each) => each.get(key)).find((each) => each?.version === version);
      if (write?.isLive === true) shown.push([key, write.version]);
    }
    after = end;
  }
  const wanted = [...latest].filter(([, { isLive }]) => isLive).sort(([a], [b]) => a - b);
  return JSON.stringify(shown) === JSON.stringify(wanted.map(([key, { version }]) => [key, version]));
}

function firstOf(lists: readonly OwnerList[], position: Uint8Array): Uint8Array | undefined {
  const rows = lists.flatMap((list) => list.rows);
  return rows.find((row) => compareBytes(row.position, position) === 0)?.record;
}

function listOf(held: ReadonlyMap<number, Write>, after: Uint8Array, limit: number): OwnerList {
  const rows: PageRow[] = [...held]
    .sort(([a], [b]) => a - b)
    .map(([key, { version }]) => ({
      position: positionOf(key),
      digest: new Uint8Array(16).fill(version),
      bucket: nothing,
      key: nothing,
      record: Uint8Array.of(version),
    }))
    .filter(({ position }) => compareBytes(position, after) > 0);
  return { rows: rows.slice(0, limit), through: rows.length > limit ? rows[limit - 1]!.position : undefined };
}

const greatest: typeof endOfPage = (lists, most) => {
  const ends = lists.map(({ through }) => through ?? most).sort(compareBytes);
  return ends.at(-1)!;
};

describe("pages of R owners that differ", () => {
  const wrong = (rules: Rules, schedules: number): number => {
    let count = 0;
    for (let seed = 1; seed <= schedules; seed++) if (!isRight(seed, rules)) count += 1;
    return count;
  };

  it("show each key once, in order, as a get would", () => {
    expect(wrong({ end: endOfPage, takesAny: false }, scaled(500))).to.equal(0);
  });

  it("miss keys if a page ends at the greatest `through`, and show old ones if any list is believed", () => {
    expect(wrong({ end: greatest, takesAny: false }, 200)).to.be.greaterThan(20);
    expect(wrong({ end: endOfPage, takesAny: true }, 200)).to.be.greaterThan(50);
  });
});
