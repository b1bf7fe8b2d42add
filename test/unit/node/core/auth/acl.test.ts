import { expect } from "chai";
import * as fc from "fast-check";
import {
  Access,
  AccessInvalid,
  Principal,
  checkAccessRules,
  parseUtcMs,
} from "../../../../../node/core/auth/acl.ts";
import { OTHER_PASSWORD, PASSWORD, rulesFor, sha256 } from "./acl-fixtures.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

describe("ACL", () => {
  it("matches a bucket exactly, or by prefix if the pattern ends in an asterisk", async () => {
    // A small alphabet makes shared prefixes likely.
    const name = fc.string({ unit: fc.constantFrom("a", "b", "*", "é"), minLength: 1, maxLength: 4 });
    await fc.assert(
      fc.property(name, name, (pattern, bucket) => {
        const expected = pattern.endsWith("*") ? bucket.startsWith(pattern.slice(0, -1)) : bucket === pattern;
        const principal = new Principal("shop", [{ name: pattern, permissions: ["read"] }]);
        expect(principal.hasPermission("read", bytes(bucket))).to.equal(expected);
        expect(principal.hasPermission("write", bytes(bucket))).to.equal(false);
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

  it("compares a prefix with a name without its kind suffix", () => {
    const matches = (name: string): string[] => {
      const principal = new Principal("", [{ name, permissions: ["read"] }]);
      const buckets = ["carts", "carts.doc", "carts.lww", "carts.docs", "carts.open.doc", ".doc"];
      return buckets.filter((bucket) => principal.hasPermission("read", bytes(bucket)));
    };
    expect(matches("carts.*")).to.deep.equal(["carts.docs", "carts.open.doc"]);
    expect(matches("carts.d*")).to.deep.equal(["carts.docs"]);
    expect(matches("carts*")).to.have.length(5);
    expect(matches("*")).to.have.length(6);
    expect(matches("carts.doc")).to.deep.equal(["carts.doc"]);
    expect(matches("carts")).to.deep.equal(["carts"]);
  });

  it("matches a bucket name that is not valid UTF-8 only by prefix", () => {
    const bucket = Uint8Array.of(0x61, 0xff);
    expect(new Principal("", [{ name: "a*", permissions: ["read"] }]).hasPermission("read", bucket)).to.equal(
      true,
    );
    expect(
      new Principal("", [{ name: "a\uFFFD", permissions: ["read"] }]).hasPermission("read", bucket),
    ).to.equal(false);
  });

  it("allows a scan of all buckets only with read permission on every bucket", () => {
    const canScanAll = (name: string): boolean =>
      new Principal("", [{ name, permissions: ["read"] }]).hasPermission("read", undefined);
    expect([canScanAll("*"), canScanAll("a*"), canScanAll("a")]).to.deep.equal([true, false, false]);
  });

  it("combines the permissions of all patterns that match a bucket", () => {
    const principal = new Principal("", [
      { name: "carts-*", permissions: ["read"] },
      { name: "carts-eve", permissions: ["write"] },
    ]);
    const permissions = (bucket: string): boolean[] =>
      (["read", "write"] as const).map((permission) => principal.hasPermission(permission, bytes(bucket)));
    expect(permissions("carts-eve")).to.deep.equal([true, true]);
    expect(permissions("carts-bob")).to.deep.equal([true, false]);
  });

  it("accepts each of a user's passwords until it expires, and rejects all others", () => {
    const { users } = rulesFor([]);
    const expiresAt = "2030-01-01T00:00:00Z";
    const shop = {
      buckets: [],
      passwords: [...users["shop"]!.passwords, { sha256: sha256(OTHER_PASSWORD), expiresAt }],
    };
    const access = new Access({ anonymous: "none", users: { shop, constructor2: users["shop"]! } });
    const expiryMs = Date.parse(expiresAt);
    const authenticate = (name: string, password: string, nowMs: number): number | undefined =>
      access.authenticate(name, sha256(password), nowMs)?.untilMs;
    expect(authenticate("shop", PASSWORD, expiryMs)).to.equal(Infinity);
    expect(authenticate("shop", OTHER_PASSWORD, expiryMs - 1)).to.equal(expiryMs);
    expect(authenticate("shop", OTHER_PASSWORD, expiryMs)).to.equal(undefined);
    expect(authenticate("shop", "x", 0)).to.equal(undefined);
    expect(authenticate("constructor", PASSWORD, 0)).to.equal(undefined);
  });

  it("grants anonymous requests the configured permissions", () => {
    const permissions = (anonymous: "none" | "read" | "write"): unknown[] => {
      const principal = new Access({ anonymous, users: {} }).anonymous;
      return [principal?.hasPermission("read", undefined), principal?.hasPermission("write", bytes("a"))];
    };
    expect(permissions("none")).to.deep.equal([undefined, undefined]);
    expect(permissions("read")).to.deep.equal([true, false]);
    expect(permissions("write")).to.deep.equal([true, true]);
  });
});

const passwords = [{ sha256: sha256("x") }];
const user = (buckets: unknown, more: object = {}): unknown => ({
  anonymous: "none",
  users: { shop: { passwords, buckets, ...more } },
});
const withPassword = (password: unknown): unknown => user([], { passwords: [password] });

describe("ACL validation", () => {
  const invalidDocuments: Readonly<Record<string, [value: unknown, message: string]>> = {
    "an array": [[], "document: must be object"],
    "a misspelled field": [{ anonymos: "none", users: {} }, 'unknown field "anonymos"'],
    "a missing field": [{ users: {} }, "anonymous: is missing"],
    "a missing user list": [{ anonymous: "none" }, "users: is missing"],
    "the reserved user name": [
      { anonymous: "none", users: { cluster: { passwords, buckets: [] } } },
      "the name cluster is reserved",
    ],
    "a user name that Basic authentication cannot encode": [
      { anonymous: "none", users: { "a:b": { passwords, buckets: [] } } },
      'invalid user name "a:b": must be 1 to 320',
    ],
    "a user without a password": [
      user([], { passwords: [] }),
      "users.shop.passwords: must not have fewer than 1 items",
    ],
    "a plaintext password": [
      withPassword({ sha256: "secret" }),
      "users.shop.passwords[0].sha256: must be the SHA-256",
    ],
    "an expiry time without a time zone": [
      withPassword({ ...passwords[0], expiresAt: "2030-01-01T00:00:00" }),
      "users.shop.passwords[0].expiresAt",
    ],
    "an expiry time with an invalid date": [
      withPassword({ ...passwords[0], expiresAt: "2030-13-01T00:00:00Z" }),
      "must be a time in UTC",
    ],
    "an empty bucket name": [user([{ name: "", permissions: ["read"] }]), "users.shop.buckets[0].name"],
    "a bucket name that is too long": [
      user([{ name: "é".repeat(128), permissions: ["read"] }]),
      "must be 1 to 255 bytes",
    ],
    "an unknown field in a user": [user([], { deny: [] }), 'users.shop: unknown field "deny"'],
    "a malformed user whose name contains a newline": [
      { anonymous: "none", users: { "a\nb": null } },
      "must be object",
    ],
    "an empty permission list": [
      user([{ name: "a", permissions: [] }]),
      "users.shop.buckets[0].permissions: must not have fewer than 1 items",
    ],
    "an unknown permission": [
      user([{ name: "a", permissions: ["admin"] }]),
      "permissions[0]: must be one of read, write",
    ],
  };
  for (const [description, [value, message]] of Object.entries(invalidDocuments))
    it(`rejects ${description} and names the field`, () => {
      expect(() => checkAccessRules(value)).to.throw(AccessInvalid, message);
    });

  it("produces the same canonical document regardless of input order", () => {
    const withPermissions = (permissions: string[]): unknown => user([{ permissions, name: "carts-*" }]);
    const { users } = rulesFor([]);
    const one = { anonymous: "read", users: { b: users["shop"], a: users["shop"] } };
    const other = { users: { a: users["shop"], b: users["shop"] }, anonymous: "read" };
    expect(JSON.stringify(checkAccessRules(one))).to.equal(JSON.stringify(checkAccessRules(other)));
    expect(checkAccessRules(withPermissions(["write", "read", "read"].slice(0, 2)))).to.deep.equal(
      checkAccessRules(withPermissions(["read", "write"])),
    );
  });
});

describe("UTC time parser", () => {
  it("agrees with Date", async () => {
    const range = { min: new Date("0001-01-01T00:00:00Z"), max: new Date("9999-12-31T23:59:59.999Z") };
    await fc.assert(
      fc.property(fc.date({ ...range, noInvalidDate: true }), (date) => {
        expect(parseUtcMs(date.toISOString())).to.equal(date.getTime());
      }),
      { examples: ["1970-01-01", "2000-02-29", "1900-03-01", "2031-12-31"].map((day) => [new Date(day)]) },
    );
    expect(parseUtcMs("1970-01-01T00:00:01.5Z")).to.equal(1_500);
    expect(parseUtcMs("1970-01-02T00:00:00Z")).to.equal(86_400_000);
  });

  it("rejects text that is not a valid UTC time", () => {
    const invalid = [
      "2030-02-29T00:00:00Z",
      "2030-13-01T00:00:00Z",
      "2030-01-01T24:00:00Z",
      "2030-01-01T00:00:00",
    ];
    for (const text of [...invalid, "2030-01-01", "", "2030-04-31T00:00:00Z", "2030-01-00T00:00:00Z"])
      expect(parseUtcMs(text), text).to.equal(undefined);
  });
});
