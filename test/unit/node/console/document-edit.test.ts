import { expect } from "chai";
import { diffDocuments } from "../../../../node/console/document-edit.ts";

describe("the console's edit of a document", () => {
  const set = (path: string[], value: string) =>
    `{"op":"set","path":${JSON.stringify(path)},"value":${value}}`;
  const nested = (depth: number, json: string) => '{"a":'.repeat(depth) + json + "}".repeat(depth);

  for (const [name, before, after, operations] of [
    [
      "ignores whitespace and the order of fields",
      '{"a":[1,{}],"b":{}}',
      '{ "b": { },\n"a": [ 1, { } ] }',
      [],
    ],
    [
      "names only what has changed",
      '{"a":{"x":1,"y":2,"z":3},"b":{"x":1}}',
      '{"a":{"x":1,"y":4},"c":{"x":1}}',
      [
        set(["a", "y"], "4"),
        '{"op":"unset","path":["a","z"]}',
        '{"op":"unset","path":["b"]}',
        set(["c", "x"], "1"),
      ],
    ],
    [
      "keeps the digits of numbers",
      '{"a":1,"id":9007199254740992}',
      '{"a":1.0,"id":9007199254740993}',
      [set(["a"], "1.0"), set(["id"], "9007199254740993")],
    ],
    ["ignores the indentation of a document that is an array", "[1,2]", "[\n  1,\n  2\n]", []],
    ["creates a document field by field", undefined, '{"a":1,"b":2}', [set(["a"], "1"), set(["b"], "2")]],
    ["empties an object field by field", '{"a":{"x":1}}', '{"a":{}}', ['{"op":"unset","path":["a","x"]}']],
    ["sets a new, empty object", "{}", '{"a":{}}', [set(["a"], "{}")]],
    ["sets a field whose type has changed", '{"a":[1]}', '{"a":{"x":1}}', [set(["a"], '{"x":1}')]],
    ["sets a document that is no object", '{"a":1}', "null\n", [set([], "null")]],
    [
      "takes any text as a name",
      "{}",
      '{"__proto__":1,"a\\":,":"}","":3}',
      [set(["__proto__"], "1"), set(['a":,'], '"}"'), set([""], "3")],
    ],
    ["sets an object with a name that no path can have", "{}", '{"\\ud800":1}', [set([], '{"\\ud800":1}')]],
    [
      "adds and removes the members of what looks like a set",
      '{"a":["x","y"]}',
      '{"a":["y","z"]}',
      ['{"op":"add","path":["a"],"members":["z"]}', '{"op":"remove","path":["a"],"members":["x"]}'],
    ],
    [
      "sets an array that would not read back from a set",
      '{"a":["y"],"b":["y"],"c":["y"]}',
      '{"a":["y","x"],"b":["y","y"],"c":[]}',
      [set(["a"], '["y","x"]'), set(["b"], '["y","y"]'), set(["c"], "[]")],
    ],
    ["stops at the longest path", nested(9, "1"), nested(9, "2"), [set(Array(8).fill("a"), '{"a":2}')]],
  ] as const)
    it(name, () => expect(diffDocuments(before, after)).to.deep.equal(operations));
});
