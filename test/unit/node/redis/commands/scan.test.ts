import { expect } from "chai";
import * as fc from "fast-check";
import { filterByPattern, toMatcher } from "../../../../../node/redis/commands/scan.ts";
import { FakeClock } from "../../../fake-clock.ts";

function isMatch(pattern: string, name: string): boolean {
  return toMatcher(Buffer.from(pattern))(Buffer.from(name));
}

describe("glob patterns", () => {
  const clock = new FakeClock();
  for (const [pattern, matching, nonMatching] of [
    ["*", "", undefined],
    ["sess:*", "sess:1", "ses:1"],
    ["*:1", "a:b:1", "a:b:2"],
    ["h?llo", "hello", "hllo"],
    ["h[ae]llo", "hallo", "hillo"],
    ["h[^e]llo", "hallo", "hello"],
    ["h[a-c]llo", "hbllo", "hdllo"],
    ["h[c-a]llo", "hbllo", "hdllo"],
    ["a\\*b", "a*b", "axb"],
    ["a[\\]]b", "a]b", "a\\b"],
    ["a**b*", "axxb", "axx"],
    ["", "", "a"],
    ["a\\", "a\\", "a"],
    ["a[bc", "ac", "a["],
    [
      `${"a?".repeat(16)}*${"b".repeat(32)}`,
      `${"a".repeat(40)}${"b".repeat(32)}`,
      `${"a".repeat(40)}${"b".repeat(31)}`,
    ],
  ] as const)
    it(`${pattern} matches ${matching}${nonMatching === undefined ? "" : ` but not ${nonMatching}`}`, () => {
      expect(isMatch(pattern, matching)).to.equal(true);
      if (nonMatching !== undefined) expect(isMatch(pattern, nonMatching)).to.equal(false);
    });

  it("match the same names as the equivalent regular expression", async () => {
    const patterns = fc.string({ unit: fc.constantFrom("a", "b", "*", "?"), maxLength: 8 });
    const name = fc.string({ unit: fc.constantFrom("a", "b"), maxLength: 8 });
    await fc.assert(
      fc.property(patterns, name, (pattern, text) => {
        const regex = new RegExp(`^${pattern.replaceAll("*", ".*").replaceAll("?", ".")}$`);
        expect(isMatch(pattern, text)).to.equal(regex.test(text));
      }),
    );
  });

  it("yield to the event loop while matching", async () => {
    const names = [Buffer.from("a"), Buffer.from("b")];
    // Matching the second name appears to take a second.
    Object.defineProperty(names, 1, { get: () => (clock.skip(1_000), Buffer.from("b")) });
    let hasYielded = false;
    setImmediate(() => (hasYielded = true));
    expect(await filterByPattern(names, Buffer.from("a*"))).to.deep.equal([Buffer.from("a")]);
    expect(hasYielded).to.equal(true);
  });

  it("are limited to the maximum key length", async () => {
    const failure = await filterByPattern([], Buffer.alloc(1_025)).catch((error: unknown) => error);
    expect(failure).to.have.property("code", "TOOLARGE");
  });

  it("match quickly regardless of the number of stars", () => {
    // With full backtracking, this would never finish.
    expect(isMatch(`${"*a".repeat(500)}*b`, "a".repeat(1_000))).to.equal(false);
  });
});
