import { runInNewContext } from "node:vm";
import { expect } from "chai";
import * as fc from "fast-check";
import { Sibling } from "../../../client/entry.ts";
import { DynamoError } from "../../../client/errors.ts";
import { encodeValue, type Value } from "../../../client/value.ts";

interface Cart {
  items: string[];
}
class Session {
  readonly #user = "ada";
  get user(): string {
    return this.#user;
  }
}

function store(value: Value): Sibling {
  return new Sibling({ ...encodeValue(value, undefined), modified: undefined, expires: undefined });
}

describe("Value", () => {
  it("reads back any JSON value exactly, including -0, large numbers and lone surrogates", async () => {
    const examples: [unknown][] = [[-0], [2 ** 60], [1e21], [{ "\ud800": "\udfff" }]];
    const roundTrip = (value: unknown): void => void expect(store([value]).json()).to.deep.equal([value]);
    await fc.assert(fc.property<[unknown]>(fc.jsonValue(), roundTrip), { examples });
  });

  it("accepts interfaces, objects with toJSON, undefined properties and objects of other realms", () => {
    const cart: Cart = { items: ["milk"] };
    expect(store([cart, cart]).text()).to.equal('[{"items":["milk"]},{"items":["milk"]}]');
    expect(store({ at: new Date(0), link: new URL("http://a/"), unset: undefined }).text()).to.equal(
      '{"at":"1970-01-01T00:00:00.000Z","link":"http://a/"}',
    );
    expect(store([runInNewContext("({ a: [1] })"), Object.create(null)]).text()).to.equal('[{"a":[1]},{}]');
  });

  it("writes a number from JSON.rawJSON as its text", () => {
    const { rawJSON } = JSON as unknown as { rawJSON: (text: string) => object };
    expect(store({ price: rawJSON("1.0") }).text()).to.equal('{"price":1.0}');
  });

  it("rejects values that it cannot store exactly, and says where and what to do", () => {
    const cycle: unknown[] = [];
    cycle.push(cycle);
    const cases: readonly (readonly [unknown, RegExp])[] = [
      [Number.NaN, /^value: NaN .* Use null/],
      [{ a: Infinity }, /^value\.a: Infinity /],
      [new Error("x"), /^value: an instance of Error /],
      [{ e: new Error("x") }, /^value\.e: an instance of Error /],
      [new Session(), /an instance of Session .* toJSON/],
      [{ pattern: /x/ }, /RegExp/],
      [new Map(), /Map .* Object\.fromEntries/],
      [{ cart: { items: new Set() } }, /^value\.cart\.items: .* Use an array/],
      [new ArrayBuffer(1), /new Uint8Array\(buffer\)/],
      [Float32Array.of(1), /Float32Array/],
      [[Buffer.from("x")], /^value\[0\]: an instance of Uint8Array /],
      [Promise.resolve(1), /Is an await missing\?/],
      [undefined, /use delete\(\)/],
      [[1, undefined], /^value\[1\]: undefined /],
      [Object.assign([], { 1: "after a hole" }), /^value\[0\]: undefined /],
      [Object.assign([1], { total: 1 }), /an array with properties/],
      [{ count: 1n }, /BigInt/],
      [{ run: () => 1 }, /a function/],
      [{ id: Symbol() }, /a symbol/],
      [{ [Symbol()]: 1 }, /a symbol key/],
      [{ at: new Date(Number.NaN) }, /an invalid Date/],
      [{ toJSON: () => Number.NaN }, /NaN/],
      [cycle, /circular/],
      ["half \ud83d", /lone surrogate/],
    ];
    for (const [value, reason] of cases) {
      expect(() => store(value as Value), String(reason))
        .to.throw(DynamoError, reason)
        .with.property("code", "invalid_argument");
    }
    // @ts-expect-error: the type excludes a Map
    expect(() => store(new Map())).to.throw();
  });

  it("is not affected by later changes to the caller's buffer", () => {
    const buffer = Buffer.from("a");
    const stored = store(buffer);
    buffer.fill("b");
    expect(stored.text()).to.equal("a");
  });

  it("refuses to round a number that another language has written", () => {
    for (const number of [
      "9007199254740993",
      "1.123456789012345678",
      "123456789.123456789",
      "1e-400",
      "-1E400",
    ])
      expect(() => store(`{"id":${number}}`).json())
        .to.throw(DynamoError, number)
        .with.property("code", "unreadable_value");
    expect(store("[1.50000000000000000000, 0e-400, 1e300]").json()).to.deep.equal([1.5, 0, 1e300]);
    expect(store('["\\"9007199254740993", 0.12345678901234567, 9007199254740991]').json()).to.have.length(3);
  });
});
