import { expect } from "chai";
import fc from "fast-check";
import { matches, matchingOf } from "../../../../../node/redis/commands/scan.ts";
import { FakeClock } from "../../../fake-clock.ts";

function isMatch(pattern: string, name: string): boolean {
  return matches(Buffer.from(pattern), Buffer.from(name));
}

describe("patterns of KEYS and SCAN", () => {
  const clock = new FakeClock();
  for (const [pattern, yes, no] of [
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
  ] as const)
    it(`${pattern} matches ${yes}, and not ${no ?? "nothing"}`, () => {
      expect(isMatch(pattern, yes)).to.equal(true);
      if (no !== undefined) expect(isMatch(pattern, no)).to.equal(false);
    });

  it("match what a regular expression matches", () => {
    const some = fc.string({ unit: fc.constantFrom("a", "b", "*", "?"), maxLength: 8 });
    const name = fc.string({ unit: fc.constantFrom("a", "b"), maxLength: 8 });
    fc.assert(
      fc.property(some, name, (pattern, text) => {
        const same = new RegExp(`^${pattern.replaceAll("*", ".*").replaceAll("?", ".")}$`);
        expect(isMatch(pattern, text)).to.equal(same.test(text));
      }),
    );
  });

  it("leave their turn to other requests", async () => {
    const names = [Buffer.from("a"), Buffer.from("b")];
    // Matching the second name appears to take a second.
    Object.defineProperty(names, 1, { get: () => (clock.skip(1_000), Buffer.from("b")) });
    let hasYielded = false;
    setImmediate(() => (hasYielded = true));
    expect(await matchingOf(names, Buffer.from("a*"))).to.deep.equal([Buffer.from("a")]);
    expect(hasYielded).to.equal(true);
  });

  it("are not longer than a key", async () => {
    const failed = await matchingOf([], Buffer.alloc(1_025)).catch((error: unknown) => error);
    expect(failed).to.have.property("code", "TOOLARGE");
  });

  it("never take long, however many stars they have", () => {
    // With full backtracking, this would never finish.
    expect(isMatch(`${"*a".repeat(500)}*b`, "a".repeat(1_000))).to.equal(false);
  });
});
