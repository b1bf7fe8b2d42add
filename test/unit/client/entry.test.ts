import { expect } from "chai";
import { encodeValue, type Value } from "../../../client/entry.ts";
import { DynamoError } from "../../../client/errors.ts";

interface Cart {
  items: string[];
}
class Session {
  readonly user = "ada";
}

function textOf(value: Value): string {
  return Buffer.from(encodeValue(value, undefined).bytes).toString();
}

describe("Value", () => {
  it("accepts interfaces, classes, arrays and objects with toJSON", () => {
    const cart: Cart = { items: ["milk"] };
    expect(textOf(cart)).to.equal('{"items":["milk"]}');
    expect(textOf(new Session())).to.equal('{"user":"ada"}');
    expect(textOf([cart, null])).to.equal('[{"items":["milk"]},null]');
    expect(textOf({ at: new Date(0), link: new URL("http://a/") })).to.equal(
      '{"at":"1970-01-01T00:00:00.000Z","link":"http://a/"}',
    );
  });

  it("rejects values that JSON would corrupt, and suggests a fix", () => {
    const cases: readonly (readonly [() => unknown, RegExp])[] = [
      // @ts-expect-error: a Map is not a Value
      [() => encodeValue(new Map(), undefined), /^the value: a Map .* Object\.fromEntries/],
      // @ts-expect-error: a Set is not a Value
      [() => encodeValue(new Set(), undefined), /a Set cannot be stored as JSON\. Use an array\./],
      // @ts-expect-error: an ArrayBuffer is not a Value
      [() => encodeValue(new ArrayBuffer(1), undefined), /Wrap an ArrayBuffer: new Uint8Array\(buffer\)/],
      // @ts-expect-error: a Promise is not a Value
      [() => encodeValue(Promise.resolve(1), undefined), /a Promise .* Is an await missing\?/],
      // @ts-expect-error: undefined is not a Value
      [() => encodeValue(undefined, undefined), /use delete\(\)/],
      [() => encodeValue({ cart: { items: new Set() } }, undefined), /^items: a Set /],
      [() => encodeValue({ image: Uint8Array.of(1) }, undefined), /^image: a Uint8Array /],
      [() => encodeValue([Buffer.from("x")], undefined), /^0: a Uint8Array /],
      [() => encodeValue({ count: 1n }, undefined), /BigInt/],
    ];
    for (const [encode, reason] of cases) expect(encode).to.throw(DynamoError, reason);
  });
});
