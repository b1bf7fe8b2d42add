import { expect } from "chai";
import * as fc from "fast-check";
import {
  type AclDocument,
  decodeDocument,
  EMPTY_ACL,
  encodeDocument,
  findConflicts,
  mergeAclDocuments,
  resolveRules,
  updateDocument,
} from "../../../../../node/core/auth/acl-document.ts";
import {
  AccessInvalid,
  type AccessRules,
  type AccessUser,
  ANONYMOUS_LEVELS,
  checkAccessRules,
} from "../../../../../node/core/auth/acl.ts";
import { sha256 } from "./acl-fixtures.ts";

const actor = (index: number): string => `a${index}`.padEnd(16, "0");
const password = (text: string, year?: number) =>
  year === undefined
    ? { sha256: sha256(text) }
    : { sha256: sha256(text), expiresAt: `${year}-01-01T00:00:00Z` };
const read = (name: string) => ({ name, permissions: ["read"] as const });
const write = (name: string) => ({ name, permissions: ["read", "write"] as const });

const shop: AccessUser = { passwords: [password("old")], buckets: [write("*")] };
const withShop = (changes: Partial<AccessUser>): AccessRules => ({
  anonymous: "read",
  users: { shop: { ...shop, ...changes } },
});
const withoutShop: AccessRules = { anonymous: "read", users: {} };
const rotated = (text: string, year: number) => ({ passwords: [password(text), password("old", year)] });

describe("ACL document", () => {
  /** The updates on each side, the merged rules, and whether they conflict. */
  const cases: Readonly<Record<string, [AccessRules[], AccessRules[], AccessRules, boolean]>> = {
    "a removal wins over any changes to the user": [
      [withoutShop],
      [withShop(rotated("new", 2030)), withShop({ ...rotated("new", 2030), buckets: [read("a")] })],
      withoutShop,
      true,
    ],
    "a password of a removed user does not pass to a new user of that name": [
      [withoutShop, withShop({ passwords: [password("successor")] })],
      [withShop(rotated("new", 2030))],
      withShop({ passwords: [password("successor")] }),
      true,
    ],
    "changes to a user's passwords and buckets both take effect": [
      [withShop(rotated("new", 2030))],
      [withShop({ buckets: [read("a")] })],
      withShop({ ...rotated("new", 2030), buckets: [read("a")] }),
      false,
    ],
    "permissions are intersected": [
      [withShop({ buckets: [write("a*"), write("b"), read("c")] })],
      [withShop({ buckets: [read("ab*"), write("ac"), write("c*"), write("d")] })],
      withShop({ buckets: [read("c"), read("ab*"), write("ac")] }),
      true,
    ],
    "both new passwords of two rotations work, and the old one has the earlier expiry": [
      [withShop(rotated("one", 2031))],
      [withShop(rotated("other", 2030))],
      withShop({ passwords: [password("one"), password("other"), password("old", 2030)] }),
      true,
    ],
    "a password that one side revoked is gone, even if the other side added to it": [
      [withShop({ passwords: [password("old"), password("one")] })],
      [withShop(rotated("interim", 2030)), withShop({ passwords: [password("other")] })],
      withShop({ passwords: [password("one"), password("other")] }),
      true,
    ],
    "two users that were added under one name do not share their permissions": [
      [withoutShop, withShop({ passwords: [password("one")] })],
      [withoutShop, withShop({ passwords: [password("other")] })],
      withoutShop,
      true,
    ],
    "the lower admin permission wins": [
      [withShop({ admin: "write" })],
      [withShop({ admin: "read" })],
      withShop({ admin: "read" }),
      true,
    ],
    "a revocation of the admin permission wins over a grant": [
      [withShop({ admin: "read" }), withShop({})],
      [withShop({ admin: "write" })],
      withShop({}),
      true,
    ],
    "the admin permission of a removed user does not pass to a new user of that name": [
      [withoutShop, withShop({ passwords: [password("successor")] })],
      [withShop({ admin: "write" })],
      withShop({ passwords: [password("successor")] }),
      true,
    ],
    "the lower anonymous permission wins": [
      [{ ...withShop({}), anonymous: "write" }],
      [{ ...withShop({}), anonymous: "none" }],
      { ...withShop({}), anonymous: "none" },
      true,
    ],
  };
  for (const [description, [one, other, expected, isConflict]] of Object.entries(cases))
    it(`merges concurrent updates: ${description}`, () => {
      const base = updateDocument(EMPTY_ACL, withShop({}), actor(0));
      const [a, b] = [one, other].map((updates, i) =>
        updates.reduce((document, rules) => updateDocument(document, rules, actor(i + 1)), base),
      );
      const merged = mergeAclDocuments(a!, b!);
      expect(resolveRules(merged)).to.deep.equal(expected);
      expect(findConflicts(merged)).to.have.length(isConflict ? 1 : 0);
    });

  it("applies every update exactly, and merges to the same bytes in any order", async () => {
    const user = fc.record(
      {
        passwords: fc.subarray([password("a"), password("b", 2030)], { minLength: 1 }),
        buckets: fc.subarray([read("*"), write("a")]),
        admin: fc.constantFrom("read", "write"),
      },
      { requiredKeys: ["passwords", "buckets"] },
    );
    const anyRules = fc.record({
      anonymous: fc.constantFrom(...ANONYMOUS_LEVELS),
      users: fc.dictionary(fc.constantFrom("ada", "constructor", "7"), user),
    });
    const steps = fc.array(fc.tuple(fc.nat(2), fc.oneof(fc.nat(2), anyRules.map(checkAccessRules))));
    await fc.assert(
      fc.property(steps, (history) => {
        const nodes: AclDocument[] = [EMPTY_ACL, EMPTY_ACL, EMPTY_ACL];
        for (const [i, step] of history) {
          if (typeof step === "number") {
            nodes[i] = mergeAclDocuments(nodes[i]!, nodes[step]!);
          } else {
            nodes[i] = decodeDocument(encodeDocument(updateDocument(nodes[i]!, step, actor(i))));
            expect(resolveRules(nodes[i])).to.deep.equal(step);
          }
        }
        const mergeAll = (order: number[]): string =>
          JSON.stringify(order.map((i) => nodes[i]!).reduce(mergeAclDocuments));
        expect([mergeAll([2, 1, 0]), mergeAll([1, 2, 0, 1])]).to.deep.equal(
          Array(2).fill(mergeAll([0, 1, 2])),
        );
      }),
    );
  });

  it("rejects a document with a field that it does not know", () => {
    const document = { ...updateDocument(EMPTY_ACL, withShop({}), actor(0)), deny: [] };
    expect(() => decodeDocument(encodeDocument(document))).to.throw(AccessInvalid, '"deny"');
  });
});
