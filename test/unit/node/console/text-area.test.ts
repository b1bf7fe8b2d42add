import { expect } from "chai";
import * as fc from "fast-check";
import { fromTextArea, toTextArea } from "../../../../node/console/text-area.ts";

describe("the console's text area", () => {
  const textOf = (...units: string[]) => fc.string({ unit: fc.constantFrom(...units) });

  for (const [name, text, entered, result] of [
    ["keeps mixed endings around an edit", "a\r\nb\nc\rd", "a\nB\nc\nd", "a\r\nB\nc\rd"],
    ["ends a new line like the first", "a\r\nb\n", "a\nx\nb\n", "a\r\nx\r\nb\n"],
    ["removes a line with its ending", "a\nb\r\nc\n", "a\nc\n", "a\nc\n"],
    ["keeps a byte order mark", "\uFEFFa", "b", "\uFEFFb"],
    ["drops a pasted byte order mark", "", "\uFEFF{}", "{}"],
  ] as const)
    it(name, () => expect(fromTextArea(text, entered)).to.equal(result));

  it("returns an untouched text exactly, and shows what was entered", async () => {
    await fc.assert(
      fc.property(textOf("a", "b", "\r", "\n"), textOf("a", "b", "\n"), (text, entered) => {
        expect(fromTextArea(text, toTextArea(text))).to.equal(text);
        expect(toTextArea(fromTextArea(text, entered))).to.equal(entered);
      }),
    );
  });
});
