import { expect } from "chai";
import fc from "fast-check";
import { diffLines, suggestMergedValue, formatValue } from "../../../../node/console/values.ts";

describe("console values", () => {
  const format = (text: string | undefined, contentType = ""): ReturnType<typeof formatValue> => {
    const value = Buffer.from(text ?? "abcd").toString("base64");
    return formatValue({ value, ...(text !== undefined && { text }), contentType, modified: "" });
  };

  it("indents JSON, leaves other text unchanged, and shows only the size of binary data", () => {
    expect(format('{"a":[1]}', "application/json")).to.deep.equal({
      text: '{\n  "a": [\n    1\n  ]\n}',
      details: "application/json, 9 bytes",
    });
    expect(format("<b>x</b>").text).to.equal("<b>x</b>");
    expect(format("{no json").text).to.equal("{no json");
    expect(format(undefined)).to.deep.equal({ text: "(not text)", details: "no content type, 4 bytes" });
  });

  it("indents like JSON.stringify but preserves all digits and the field order", () => {
    fc.assert(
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

  it("suggests the union of array siblings, and otherwise the newest value", () => {
    const suggest = (...texts: readonly (string | undefined)[]): string =>
      suggestMergedValue(
        texts.map((text, i) => ({
          value: "",
          ...(text !== undefined && { text }),
          contentType: "",
          modified: `${i}`,
        })),
      );
    expect(JSON.parse(suggest('["milk",{"a":1}]', '["bread","milk",{"a":1}]'))).to.deep.equal([
      "milk",
      { a: 1 },
      "bread",
    ]);
    expect(suggest('["milk"]', "bread")).to.equal("bread");
    expect(suggest("old", undefined)).to.equal("");
    expect(suggest("[9007199254740993]", "[]", "[9007199254740992]")).to.equal(
      "[\n  9007199254740993,\n  9007199254740992\n]",
    );
    expect(suggest()).to.equal("");
  });
});
