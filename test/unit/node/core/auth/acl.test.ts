import { expect } from "chai";
import fc from "fast-check";
import {
  Access,
  MAX_ACCESS_BYTES,
  accessBytes,
  AccessInvalid,
  Caller,
  checkAccess,
  checkAccessRules,
  parseAccess,
  utcMs,
} from "../../../../../node/core/auth/acl.ts";
import { OTHER_PASSWORD, PASSWORD, rulesFor, sha256 } from "./acl-fixtures.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

describe("access", () => {
  it("names a bucket by its bytes, or all that begin like the text before a final star", () => {
    // A small alphabet makes shared prefixes likely.
    const name = fc.string({ unit: fc.constantFrom("a", "b", "*", "é"), minLength: 1, maxLength: 4 });
    fc.assert(
      fc.property(name, name, (pattern, bucket) => {
        const expected = pattern.endsWith("*") ? bucket.startsWith(pattern.slice(0, -1)) : bucket === pattern;
        const caller = new Caller("shop", [{ name: pattern, can: ["read"] }]);
        expect(caller.may("read", bytes(bucket))).to.equal(expected);
        expect(caller.may("write", bytes(bucket))).to.equal(false);
      }),
      {
        examples: [
          ["a*", "a"],
          ["a*", "a*"],
          ["é*", "é"],
          ["a", "a*"],
          ["**", "*a"],
        ],
      },
    );
  });

  it("matches bytes that are no text only by what comes before them", () => {
    const bucket = Uint8Array.of(0x61, 0xff);
    expect(new Caller("", [{ name: "a*", can: ["read"] }]).may("read", bucket)).to.equal(true);
    expect(new Caller("", [{ name: "a\uFFFD", can: ["read"] }]).may("read", bucket)).to.equal(false);
  });

  it("lets only those scan all buckets who may read each", () => {
    const may = (name: string): boolean => new Caller("", [{ name, can: ["read"] }]).may("read", undefined);
    expect([may("*"), may("a*"), may("a")]).to.deep.equal([true, false, false]);
  });

  it("adds up the rights of all patterns that name a bucket", () => {
    const caller = new Caller("", [
      { name: "carts-*", can: ["read"] },
      { name: "carts-eve", can: ["write"] },
    ]);
    const rights = (bucket: string): boolean[] =>
      (["read", "write"] as const).map((right) => caller.may(right, bytes(bucket)));
    expect(rights("carts-eve")).to.deep.equal([true, true]);
    expect(rights("carts-bob")).to.deep.equal([true, false]);
  });

  it("accepts each password of a user until its end, and nobody else's", () => {
    const { users } = rulesFor([]);
    const until = "2030-01-01T00:00:00Z";
    const shop = {
      buckets: [],
      passwords: [...users["shop"]!.passwords, { sha256: sha256(OTHER_PASSWORD), until }],
    };
    const access = new Access({ anonymous: "none", users: { shop, constructor2: users["shop"]! } });
    const endMs = Date.parse(until);
    const untilOf = (name: string, password: string, nowMs: number): number | undefined =>
      access.signIn(name, sha256(password), nowMs)?.untilMs;
    expect(untilOf("shop", PASSWORD, endMs)).to.equal(Infinity);
    expect(untilOf("shop", OTHER_PASSWORD, endMs - 1)).to.equal(endMs);
    expect(untilOf("shop", OTHER_PASSWORD, endMs)).to.equal(undefined);
    expect(untilOf("shop", "x", 0)).to.equal(undefined);
    expect(untilOf("constructor", PASSWORD, 0)).to.equal(undefined);
  });

  it("gives requests without credentials what the document says", () => {
    const rights = (anonymous: "none" | "read" | "write"): unknown[] => {
      const caller = new Access({ anonymous, users: {} }).anonymous;
      return [caller?.may("read", undefined), caller?.may("write", bytes("a"))];
    };
    expect(rights("none")).to.deep.equal([undefined, undefined]);
    expect(rights("read")).to.deep.equal([true, false]);
    expect(rights("write")).to.deep.equal([true, true]);
  });
});

const passwords = [{ sha256: sha256("x") }];
const user = (buckets: unknown, more: object = {}): unknown => ({
  anonymous: "none",
  users: { shop: { passwords, buckets, ...more } },
});
const withPassword = (password: unknown): unknown => user([], { passwords: [password] });

describe("access-check", () => {
  const refused: Readonly<Record<string, [value: unknown, message: string]>> = {
    "a list": [[], "document: must be object"],
    "a misspelt field": [{ anonymos: "none", users: {} }, 'unknown field "anonymos"'],
    "a missing field": [{ users: {} }, "anonymous: is missing"],
    "no users": [{ anonymous: "none" }, "users: is missing"],
    "the user that always exists": [
      { anonymous: "none", users: { cluster: { passwords, buckets: [] } } },
      "cluster always exists",
    ],
    "a name that Basic cannot carry": [
      { anonymous: "none", users: { "a:b": { passwords, buckets: [] } } },
      'the name "a:b" is not 1 to 320',
    ],
    "a user without a password": [
      user([], { passwords: [] }),
      "users.shop.passwords: must not have fewer than 1 items",
    ],
    "a password in clear": [
      withPassword({ sha256: "secret" }),
      "users.shop.passwords[0].sha256: must be the SHA-256",
    ],
    "an end without a zone": [
      withPassword({ ...passwords[0], until: "2030-01-01T00:00:00" }),
      "users.shop.passwords[0].until",
    ],
    "an end that no calendar has": [
      withPassword({ ...passwords[0], until: "2030-13-01T00:00:00Z" }),
      "must be a time in UTC",
    ],
    "an empty bucket": [user([{ name: "", can: ["read"] }]), "users.shop.buckets[0].name"],
    "a bucket that is too long": [user([{ name: "é".repeat(128), can: ["read"] }]), "must be 1 to 255 bytes"],
    "an unknown field of a user": [user([], { deny: [] }), 'users.shop: unknown field "deny"'],
    "a malformed user whose name has a line break": [
      { anonymous: "none", users: { "a\nb": null } },
      "must be object",
    ],
    "no rights": [
      user([{ name: "a", can: [] }]),
      "users.shop.buckets[0].can: must not have fewer than 1 items",
    ],
    "an unknown right": [user([{ name: "a", can: ["admin"] }]), "can[0]: must be one of read, write"],
  };
  for (const [what, [value, message]] of Object.entries(refused))
    it(`refuses ${what}, and names the field`, () => {
      expect(() => checkAccessRules(value)).to.throw(AccessInvalid, message);
    });

  it("makes one document of the same content in any order", () => {
    const can = (rights: string[]): unknown => user([{ can: rights, name: "carts-*" }]);
    const { users } = rulesFor([]);
    const one = { version: 3, anonymous: "read", users: { b: users["shop"], a: users["shop"] } };
    const other = { users: { a: users["shop"], b: users["shop"] }, anonymous: "read", version: 3 };
    expect(accessBytes(checkAccess(one))).to.deep.equal(accessBytes(checkAccess(other)));
    expect(checkAccessRules(can(["write", "read", "read"].slice(0, 2)))).to.deep.equal(
      checkAccessRules(can(["read", "write"])),
    );
  });

  it("reads what it has written, and refuses other bytes", () => {
    const document = { version: 7, ...rulesFor([{ name: "carts-*", can: ["read", "write"] }]) };
    expect(parseAccess(accessBytes(document))).to.deep.equal(document);
    expect(() => parseAccess(new TextEncoder().encode("{"))).to.throw(AccessInvalid, "not JSON");
    expect(() => parseAccess(new Uint8Array(MAX_ACCESS_BYTES + 1))).to.throw(AccessInvalid, "exceed");
    for (const version of [0, 1.5, "1", 2 ** 53])
      expect(() => checkAccess({ ...document, version }), String(version)).to.throw(AccessInvalid, "version");
  });
});

describe("utc-time", () => {
  it("reads a time as the machine's calendar does", () => {
    const range = { min: new Date("0001-01-01T00:00:00Z"), max: new Date("9999-12-31T23:59:59.999Z") };
    fc.assert(
      fc.property(fc.date({ ...range, noInvalidDate: true }), (date) => {
        expect(utcMs(date.toISOString())).to.equal(date.getTime());
      }),
      { examples: ["1970-01-01", "2000-02-29", "1900-03-01", "2031-12-31"].map((day) => [new Date(day)]) },
    );
    expect(utcMs("1970-01-01T00:00:01.5Z")).to.equal(1_500);
    expect(utcMs("1970-01-02T00:00:00Z")).to.equal(86_400_000);
  });

  it("refuses what is no time in UTC", () => {
    const wrong = [
      "2030-02-29T00:00:00Z",
      "2030-13-01T00:00:00Z",
      "2030-01-01T24:00:00Z",
      "2030-01-01T00:00:00",
    ];
    for (const text of [...wrong, "2030-01-01", "", "2030-04-31T00:00:00Z", "2030-01-00T00:00:00Z"])
      expect(utcMs(text), text).to.equal(undefined);
  });
});
