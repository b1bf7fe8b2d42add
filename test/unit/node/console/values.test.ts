import { expect } from "chai";
import fc from "fast-check";
import { differences, proposedValue, shownValue } from "../../../../node/console/values.ts";

describe("a value on the page", () => {
  const shown = (text: string | undefined, contentType = ""): ReturnType<typeof shownValue> => {
    const value = Buffer.from(text ?? "abcd").toString("base64");
    return shownValue({ value, ...(text !== undefined && { text }), contentType, modified: "" });
  };

  it("is JSON with its structure, text as it is, and of other bytes their number", () => {
    expect(shown('{"a":[1]}', "application/json")).to.deep.equal({
      text: '{\n  "a": [\n    1\n  ]\n}',
      about: "application/json, 9 bytes",
    });
    expect(shown("<b>x</b>").text).to.equal("<b>x</b>");
    expect(shown("{no json").text).to.equal("{no json");
    expect(shown(undefined)).to.deep.equal({ text: "(not text)", about: "no content type, 4 bytes" });
  });

  it("is laid out as JSON.stringify does, but keeps every digit and the order of fields", () => {
    fc.assert(
      fc.property(
        fc.jsonValue({ maxDepth: 5 }),
        (value) => shown(JSON.stringify(value)).text === JSON.stringify(value, undefined, 2),
      ),
    );
    const exact = '{"b":9007199254740993,"1":1.10}';
    expect(shown(exact).text.replaceAll(/\s/g, "")).to.equal(exact);
  });

  it("has the lines marked that another value lacks", () => {
    const marked = differences(["[\na\n]", "[\na,\nb\n]"])
      .flat()
      .filter(({ differs }) => differs);
    expect(marked).to.deep.equal([{ text: "b\n", differs: true }]);
  });

  it("is proposed for a conflict: the items of all lists, else the newest", () => {
    const proposed = (...texts: readonly (string | undefined)[]): string =>
      proposedValue(
        texts.map((text, i) => ({
          value: "",
          ...(text !== undefined && { text }),
          contentType: "",
          modified: `${i}`,
        })),
      );
    expect(JSON.parse(proposed('["milk",{"a":1}]', '["bread","milk",{"a":1}]'))).to.deep.equal([
      "milk",
      { a: 1 },
      "bread",
    ]);
    expect(proposed('["milk"]', "bread")).to.equal("bread");
    expect(proposed("old", undefined)).to.equal("");
    expect(proposed("[9007199254740993]", "[]", "[9007199254740992]")).to.equal(
      "[\n  9007199254740993,\n  9007199254740992\n]",
    );
    expect(proposed()).to.equal("");
  });
});
