import { expect } from "chai";
import type { AccessRules } from "../../../../common/api/auth.ts";
import { parseAccess } from "../../../../node/core/auth/acl.ts";
import { accessRules } from "../../../../operator/resources/users.ts";
import { clusterOf } from "../observed-cluster.ts";

const [NOW, TOMORROW] = ["2030-01-31T10:00:00.000Z", "2030-02-01T10:00:00.000Z"] as const;
const ALL = [{ name: "*", can: ["read" as const] }];

describe("operator: the access document", () => {
  const of = (sha256: string | undefined, passwords: AccessRules["users"][string]["passwords"]) => {
    const present: AccessRules = { anonymous: "none", users: { app: { passwords, buckets: [] } } };
    const users = [{ name: "app", buckets: ALL, sha256 }];
    return accessRules(clusterOf(), users, { present, now: NOW, tomorrow: TOMORROW }).users["app"];
  };

  it("lets the former password end a day after it was replaced, and not later each time", () => {
    const once = of("new", [{ sha256: "old" }])!;
    expect(once.passwords).to.deep.equal([{ sha256: "new" }, { sha256: "old", until: TOMORROW }]);
    expect(of("new", once.passwords)!.passwords).to.deep.equal(once.passwords);
    const ended = [{ sha256: "new" }, { sha256: "old", until: "2030-01-31T09:59:59.000Z" }];
    expect(of("new", ended)!.passwords).to.deep.equal([{ sha256: "new" }]);
  });

  it("changes the rights of a user whose Secret cannot be read, and keeps the passwords", () => {
    expect(of(undefined, [{ sha256: "old" }])).to.deep.equal({
      passwords: [{ sha256: "old" }],
      buckets: ALL,
    });
    expect(of(undefined, []), "a user without a password is no user").to.equal(undefined);
  });

  it("drops older passwords where nodes would refuse the whole document for them", () => {
    const passwords = Array.from({ length: 8 }, (_, i) => ({ sha256: String(i).repeat(64) }));
    const users = Array.from({ length: 2_000 }, (_, i) => ({
      name: `u${i}`,
      buckets: ALL,
      ...passwords[0]!,
    }));
    const present: AccessRules = {
      anonymous: "none",
      users: Object.fromEntries(users.map(({ name }) => [name, { passwords, buckets: [] }])),
    };
    const rules = accessRules(clusterOf(), users, { present, now: NOW, tomorrow: TOMORROW });
    const taken = parseAccess(Buffer.from(JSON.stringify({ version: 1, ...rules })));
    expect(taken.users["u0"]!.passwords).to.deep.equal([passwords[0], { ...passwords[1], until: TOMORROW }]);
  });

  it("has no more passwords of a user than a node takes", () => {
    const many = Array.from({ length: 8 }, (_, i) => ({ sha256: String(i) }));
    expect(of("new", many)!.passwords.map(({ sha256 }) => sha256))
      .to.have.length(8)
      .and.to.include("new");
  });
});
