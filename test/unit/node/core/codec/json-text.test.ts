import { expect } from "chai";
import * as fc from "fast-check";
import { encodeUtf8, MalformedBytes, tryDecode } from "../../../../../node/core/codec/bytes.ts";
import {
  compactJson,
  quotedBytes,
  splitArray,
  splitObject,
} from "../../../../../node/core/codec/json-text.ts";

const compact = (text: string, maxDepth?: number): string => compactJson(encodeUtf8(text), maxDepth);

function tryParse(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

describe("JSON as text", () => {
  it("accepts exactly what JSON.parse accepts, with the same meaning", async () => {
    const tokens = [
      ...'[]{},:"\\/ \t\n\r\f\x1f\x7f-+.01eEaué'.split(""),
      "true",
      "nul",
      "null",
      '"a"',
      "\\u00e",
      '{"":',
    ];
    const token = fc.constantFrom(...tokens);
    const mutated = fc
      .tuple(fc.json({ maxDepth: 2 }), fc.nat(), fc.nat(1), token)
      .map(([json, at, removed, inserted]) =>
        json
          .split("")
          .toSpliced(at % json.length, removed, inserted)
          .join(""),
      );
    await fc.assert(
      fc.property(fc.oneof(fc.string({ unit: token, maxLength: 5 }), mutated), (text) => {
        const result = tryDecode(() => compact(text));
        expect(result && JSON.parse(result)).to.deep.equal(tryParse(text));
      }),
      { numRuns: 5_000 },
    );
  });

  it("drops only whitespace and a byte order mark", () => {
    expect(compact('\uFEFF { "a b" : [ 1.0 ,\r\n\t-0E+1, "\\u00e9" ] } ')).to.equal(
      '{"a b":[1.0,-0E+1,"\\u00e9"]}',
    );
  });

  it("says where the text is invalid, and refuses deep nesting and invalid UTF-8", () => {
    expect(() => compact("[1,]")).to.throw(MalformedBytes, 'unexpected "]" at byte 3');
    expect(compact("[[]]", 2)).to.equal("[[]]");
    expect(() => compact("[".repeat(100_000))).to.throw(MalformedBytes, "depth 65");
    expect(() => compactJson(Uint8Array.of(0x22, 0xff, 0x22))).to.throw(MalformedBytes);
  });

  it("splits arrays and objects, unless they have too many parts", async () => {
    await fc.assert(
      fc.property(fc.dictionary(fc.string(), fc.jsonValue({ maxDepth: 3 })), (object) => {
        const fields = Object.entries(object).map(([name, value]) => [name, JSON.stringify(value)]);
        expect([...splitObject(JSON.stringify(object), fields.length)!]).to.deep.equal(fields);
        const array = JSON.stringify(Object.values(object));
        expect(splitArray(array, fields.length)).to.deep.equal(fields.map(([, json]) => json));
      }),
    );
    expect([splitArray("[1,2]", 1), splitObject('{"a":1,"a":2}', 1)]).to.deep.equal([undefined, undefined]);
  });

  it("measures a string as JSON.stringify writes it", async () => {
    const unit = fc.constantFrom(...'a"\\\n\x01\x7fé€'.split(""), "\ud83d", "\ude00");
    await fc.assert(
      fc.property(fc.string({ unit }), (text) => {
        expect(quotedBytes(text)).to.equal(Buffer.byteLength(JSON.stringify(text)));
      }),
    );
  });
});
