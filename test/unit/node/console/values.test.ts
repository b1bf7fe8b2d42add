import { expect } from "chai";
import * as fc from "fast-check";
import { expiryQuery } from "../../../../node/console/lifetime.ts";
import { diffLines, suggestMergedValue, formatValue } from "../../../../node/console/values.ts";

describe("console values", () => {
  const format = (text: string | undefined, contentType = ""): ReturnType<typeof formatValue> => {
    const value = Buffer.from(text ?? "abcd").toString("base64");
    return formatValue({ value, ...(text !== undefined && { text }), contentType, modified: "" });
  };

  it("indents JSON, leaves other text unchanged, and dumps binary data", () => {
    expect(format('{"a":[1]}', "application/json")).to.deep.equal({
      text: '{\n  "a": [\n    1\n  ]\n}',
      details: "application/json, 9 bytes",
    });
    expect(format("<b>x</b>").text).to.equal("<b>x</b>");
    expect(format("{no json").text).to.equal("{no json");
    expect(format(undefined)).to.deep.equal({
      text: "61 62 63 64              abcd",
      details: "no content type, 4 bytes",
    });
    expect(format("a\0").text, "UTF-16").to.match(/^61 00 +a\.$/);
  });

  it("indents like JSON.stringify but preserves all digits and the field order", async () => {
    await fc.assert(
      fc.property(
        fc.jsonValue({ maxDepth: 5 }),
        (value) => format(JSON.stringify(value)).text === JSON.stringify(value, undefined, 2),
      ),
    );
    const exact = '{"b":9007199254740993,"1":1.10}';
    expect(format(exact).text.replaceAll(/\s/g, "")).to.equal(exact);
  });

  it("flags the lines that another value lacks", () => {
    const marked = diffLines(["[\na\n]", "[\na,\nb\n]"])
      .flat()
      .filter(({ differs }) => differs);
    expect(marked).to.deep.equal([{ text: "b\n", differs: true }]);
  });

  it("suggests a value only if it loses nothing of any sibling", () => {
    const suggest = (...texts: readonly (string | undefined)[]): string | undefined =>
      suggestMergedValue(
        texts.map((text, i) => ({
          value: "",
          ...(text !== undefined && { text }),
          contentType: "",
          modified: `${i}`,
        })),
      );
    expect(JSON.parse(suggest('["milk",{"a":1}]', '["bread","milk",{"a":1}]')!)).to.deep.equal([
      "milk",
      { a: 1 },
      "bread",
    ]);
    expect(JSON.parse(suggest("[1,1,2]", "[1,3]")!), "repeated items").to.deep.equal([1, 1, 2, 3]);
    expect(suggest('{"a":1}', '{"a":1}')).to.equal('{"a":1}');
    for (const texts of [
      ['{"milk":1}', '{"bread":1}'],
      ['["milk"]', "bread"],
      ["old", undefined],
      [undefined],
      [],
    ])
      expect(suggest(...texts), texts.join()).to.equal(undefined);
    expect(suggest("[9007199254740993]", "[]", "[9007199254740992]")).to.equal(
      "[\n  9007199254740993,\n  9007199254740992\n]",
    );
  });

  it("keeps the expiry of the sibling that lives longest", () => {
    const at = (seconds: number): string => new Date(1_000 * seconds).toISOString();
    const permanent = { value: "", contentType: "", modified: "" };
    const renewable = { ...permanent, expires: at(70), renewableUntil: at(510) };
    const fixed = { ...permanent, expires: at(100) };
    expect(
      [[renewable, fixed], [fixed, permanent], [fixed], []].map((siblings) => expiryQuery(siblings)),
    ).to.deep.equal([
      "?expires_ms=100000&renewable_until_ms=510000",
      "?expires_ms=253402300799999&renewable_until_ms=253402300799999",
      "?expires_ms=100000&renewable_until_ms=253402300799999",
      "",
    ]);
  });
});
