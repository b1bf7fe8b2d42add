import { expect } from "chai";
import { MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import { MAX_JSON_DEPTH, parseBoundedJson } from "../../../../../node/core/codec/json.ts";

const parse = (text: string): unknown => parseBoundedJson(new TextEncoder().encode(text));

describe("bounded JSON", () => {
  it("returns the same result as JSON.parse", () => {
    for (const text of ['{"a":[1,{"b":null}],"c":"[[[{\\"[\\\\"}', '"\\\\"', "[]", "7"])
      expect(parse(text), text).to.deep.equal(JSON.parse(text));
  });

  it("rejects nesting beyond the depth limit, even if it would overflow the stack", () => {
    for (const [open, close] of [
      ["[", "]"],
      ['{"a":', "}"],
    ]) {
      const nested = (depth: number): string => `${open!.repeat(depth)}1${close!.repeat(depth)}`;
      expect(() => parse(nested(MAX_JSON_DEPTH))).to.not.throw();
      expect(() => parse(nested(MAX_JSON_DEPTH + 1))).to.throw(MalformedBytes, "nesting depth");
      expect(() => parse(nested(1_000_000))).to.throw(MalformedBytes, "nesting depth");
    }
  });

  it("does not count brackets inside strings", () => {
    expect(parse(`["${"[".repeat(1_000)}\\"${"{".repeat(1_000)}"]`)).to.have.length(1);
  });

  it("rejects invalid JSON and invalid UTF-8", () => {
    expect(() => parse("{")).to.throw(MalformedBytes);
    expect(() => parseBoundedJson(Uint8Array.of(0x22, 0xff, 0x22))).to.throw(MalformedBytes);
  });
});
