import { expect } from "chai";
import * as fc from "fast-check";
import { mergeEdits } from "../../../../node/console/merge.ts";

describe("the console's merge of a draft with another client's change", () => {
  for (const [name, base, mine, theirs, merged, overlaps = []] of [
    [
      "keeps the digits of numbers, and the other client's formatting",
      '{"a": 1.0, "id": 9007199254740992}',
      '{"a":1.00,"id":9007199254740992}',
      '\uFEFF{\r\n\t"id": 9007199254740993,\r\n\t"a": 1.0\r\n}\r\n',
      '\uFEFF{\r\n\t"id": 9007199254740993,\r\n\t"a": 1.00\r\n}\r\n',
    ],
    ["keeps what each side has removed", '{"a":1,"b":1,"c":1}', '{"b":1,"c":1}', '{"a":1,"c":1}', '{"c":1}'],
    ["takes the same change for no overlap", '{"a":1}', '{"a":2}', '{"a":2,"b":1}', '{"a":2,"b":1}'],
    ["reports an overlap, and keeps the rest", '{"a":1}', '{"a":2}', '{"a":3,"b":1}', '{"a":2,"b":1}', ["a"]],
    [
      "brings back only the edited field of a removed object",
      '{"a":{"x":1,"y":1},"b":1}',
      '{"a":{"x":2,"y":1},"b":1}',
      '{"b":1}',
      '{"b":1,"a":{"x":2}}',
      ["a/x"],
    ],
    [
      "keeps a field added to a removed object",
      '{"a":{"x":1}}',
      "{}",
      '{"a":{"x":1,"y":1}}',
      '{"a":{"y":1}}',
    ],
    ["reports a changed type", '{"a":{"x":1}}', '{"a":{"x":2}}', '{"a":[]}', '{"a":{"x":2}}', ["a"]],
    ["merges sets", '["a","b","c"]', '["b","c","z"]', '["a","b","d"]', '["b","d","z"]'],
    ["adds a member once", '["a","c"]', '["a","c","b"]', '["a","b","c"]', '["a","b","c"]'],
    ["keeps a moved member removed", '["a","b","c"]', '["b","c","a"]', '["b","c"]', '["b","c"]'],
    ["keeps an element appended to an edited one", '[{"n":1}]', '[{"n":2}]', '[{"n":1},7]', '[{"n":2},7]'],
    [
      "edits no record that has replaced an element",
      '[{"id":1,"on":0}]',
      '[{"id":1,"on":1}]',
      '[{"id":2,"on":0}]',
      '[{"id":1,"on":1}]',
      [""],
    ],
    [
      "edits no record that has changed and moved to an element's place",
      '[{"id":1,"at":0,"on":0},{"id":2,"at":0,"on":0}]',
      '[{"id":1,"at":0,"on":1},{"id":2,"at":0,"on":0}]',
      '[{"id":2,"at":9,"on":0},{"id":1,"at":9,"on":0}]',
      '[{"id":1,"at":0,"on":1},{"id":2,"at":0,"on":0}]',
      [""],
    ],
    ["merges neighboring elements", "[0,0]", "[1,0]", "[0,2]", "[1,2]"],
    ["follows elements that have moved", "[1,2,3]", "[1,9,3]", "[2,3,4]", "[1,9,3,4]", [""]],
    ["reports an overlap in an array", "[1]", "[2]", "[3]", "[2]", [""]],
    [
      "unites objects that both have created",
      undefined,
      '{"a":[1]}',
      '{"a":[2],"b":1}',
      '{"a":[1],"b":1}',
      ["a"],
    ],
    ["merges neighboring lines", "a\nb", "A\nb", "a\nB", "A\nB"],
    ["keeps a line appended to an edited one", "a", "A", "a\nb", "A\nb"],
    ["reports an overlap of lines", "a\nb\nc", "A\nb\nc", "x\nb\nC", "A\nb\nC", [""]],
    ["does not join texts that both have created", undefined, "a", "b", "a", [""]],
  ] as const)
    it(name, () => {
      const { text, changes } = mergeEdits(base, mine, theirs);
      const overlapping = changes.filter(({ isOverlap }) => isOverlap).map(({ path }) => path.join("/"));
      expect([text, overlapping]).to.deep.equal([merged, overlaps]);
    });

  const { json } = fc.letrec((tie) => ({
    json: fc.oneof(
      { maxDepth: 3 },
      fc.constantFrom(0, 1, "a", "b", "c", null),
      fc.array(tie("json"), { maxLength: 3 }),
      fc.dictionary(fc.constantFrom("a", "b", '",:'), tie("json")),
    ),
  }));
  const text = fc.tuple(json, fc.nat(2)).map(([value, indent]) => JSON.stringify(value, undefined, indent));

  it("returns JSON, which is that of the only side that has changed, or that both agree on", async () => {
    await fc.assert(
      fc.property(text, text, text, (base, a, b) => {
        const merge = (mine: string, theirs: string): unknown =>
          JSON.parse(mergeEdits(base, mine, theirs).text);
        expect(() => merge(a, b)).to.not.throw();
        expect([merge(a, base), merge(base, a), merge(a, a)]).to.deep.equal(Array(3).fill(JSON.parse(a)));
      }),
    );
  });
});
