import { createHash } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import type { AccessRules } from "../../../../common/api/auth.ts";
import {
  errorResponse,
  type ScriptedResponse,
  ScriptedServer,
  type RecordedRequest,
} from "../../../support/clients/scripted-server.ts";
import { cli, type CliRun } from "../../../support/clients/run-cli.ts";

/** A fake single-node cluster that stores the ACL. */
class FakeAclApi {
  version = 0;
  rules: AccessRules = { anonymous: "write", users: {} };
  /** If set, another client stores these rules just before the next update. */
  concurrentUpdate: AccessRules | undefined;

  handle({ method, target, headers, body }: RecordedRequest): ScriptedResponse {
    if (target === "/admin/v1/members") return this.#json({ members: [] });
    if (target !== "/admin/v1/access" || headers.authorization === undefined)
      return errorResponse(401, { code: "unauthorized" });
    if (method === "GET") return this.#json(this.rules);
    if (this.concurrentUpdate !== undefined) this.#set(this.concurrentUpdate);
    this.concurrentUpdate = undefined;
    if (headers["if-match"] !== `"${this.version}"`) return errorResponse(412, { code: "version_conflict" });
    this.#set(JSON.parse(body.toString()) as AccessRules);
    return this.#json({ version: this.version, hash: "ab" });
  }

  #set(rules: AccessRules): void {
    this.rules = rules;
    this.version += 1;
  }

  #json(body: unknown): ScriptedResponse {
    const headers = { "Content-Type": "application/json", ETag: `"${this.version}"` };
    return { status: 200, headers, body: JSON.stringify(body) };
  }
}

describe("dynamokv user", () => {
  let fake = new FakeAclApi();
  let server: ScriptedServer;
  let scratch = "";

  before(async () => {
    server = await ScriptedServer.start((request) => fake.handle(request));
    scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-user-"));
    writeFileSync(path.join(scratch, "secret"), `1 ${Buffer.alloc(32, 7).toString("base64")}\n`);
  });
  after(async () => {
    await server.stop();
    rmSync(scratch, { recursive: true });
  });
  beforeEach(() => (fake = new FakeAclApi()));

  const user = (...args: string[]): Promise<CliRun> =>
    cli(["user", ...args, "--admin", server.endpoint, "--secret-file", path.join(scratch, "secret")]);
  const hashOf = (password: string): string => createHash("sha256").update(password).digest("hex");
  const passwordIn = (run: CliRun): string => /^DYNAMOKV_PASSWORD=(\S{43})$/m.exec(run.out)![1]!;

  it("add creates a long password, sends only its hash, and warns about anonymous access", async () => {
    const run = await user("add", "shop", "--write", "carts-*,sessions", "--read", "prices");
    expect(run.code, run.err).to.equal(0);
    expect(run.out).to.match(/^DYNAMOKV_USER=shop\n/);
    expect(run.err).to.include("Clients without a password can still write");
    expect(fake.rules.users["shop"]).to.deep.equal({
      passwords: [{ sha256: hashOf(passwordIn(run)) }],
      buckets: [
        { name: "carts-*", permissions: ["read", "write"] },
        { name: "sessions", permissions: ["read", "write"] },
        { name: "prices", permissions: ["read"] },
      ],
    });
    expect((await user()).out).to.match(/\nshop +- +1 +prices +carts-\*,sessions\n/);
  });

  it("keeps the admin permission through a rotation, and reports when set removes it", async () => {
    await user("add", "ada", "--admin-permission", "read");
    await user("rotate", "ada");
    expect((await user()).out).to.match(/\nada +read +2 +- +-\n/);
    expect((await user("set", "ada", "--read", "a")).err).to.include("the admin API");
    expect(fake.rules.users["ada"]).not.to.have.property("admin");
  });

  it("combines repeated --read and --write options", async () => {
    await user("add", "shop", "--write", "carts", "--read", "a", "--write", "sessions", "--read", "b,c");
    expect((await user()).out).to.match(/\nshop +- +1 +a,b,c +carts,sessions\n/);
  });

  it("reports the permissions that set removes, and a valid password that rotate revokes", async () => {
    await user("add", "shop", "--write", "carts", "--read", "prices");
    expect((await user("set", "shop", "--read", "prices")).err).to.match(/^Removed .*: carts\n$/);
    expect((await user("rotate", "shop")).err).to.equal("");
    expect((await user("rotate", "shop")).err).to.include("revoked");
  });

  it("set changes only the permissions, and rotate only the password", async () => {
    const first = passwordIn(await user("add", "shop", "--write", "*"));
    await user("set", "shop", "--read", "a");
    const second = passwordIn(await user("rotate", "shop", "--grace-period", "1h"));
    const { passwords, buckets } = fake.rules.users["shop"]!;
    expect(buckets).to.deep.equal([{ name: "a", permissions: ["read"] }]);
    expect(passwords.map(({ sha256 }) => sha256)).to.deep.equal([hashOf(second), hashOf(first)]);
    expect(Date.parse(passwords[1]!.expiresAt!) - Date.now()).to.be.within(3_500_000, 3_600_000);
    const third = passwordIn(await user("rotate", "shop"));
    expect(fake.rules.users["shop"]!.passwords.map(({ sha256 }) => sha256)).to.deep.equal([
      hashOf(third),
      hashOf(second),
    ]);
  });

  it("rotate gives a grace period to each password that concurrent rotations left", async () => {
    const passwords = ["one", "other"].map((text) => ({ sha256: hashOf(text) }));
    fake.rules = { anonymous: "none", users: { shop: { passwords, buckets: [] } } };
    await user("rotate", "shop");
    const expiring = fake.rules.users["shop"]!.passwords.filter(({ expiresAt }) => expiresAt !== undefined);
    expect(expiring.map(({ sha256 }) => ({ sha256 }))).to.deep.equal(passwords);
  });

  it("disables anonymous access and removes a user", async () => {
    await user("add", "shop", "--write", "*");
    expect((await user("anonymous", "none")).out).to.include("Clients without a password have no access.");
    await user("remove", "shop");
    expect(fake.rules).to.deep.equal({ anonymous: "none", users: {} });
  });

  it("retries with the new rules after a concurrent update", async () => {
    fake.concurrentUpdate = { anonymous: "read", users: {} };
    await user("add", "shop", "--read", "a");
    expect(fake.rules.anonymous).to.equal("read");
    expect(Object.keys(fake.rules.users)).to.deep.equal(["shop"]);
  });

  it("rejects invalid arguments and changes nothing", async () => {
    await user("add", "shop", "--read", "a");
    const invalid = [
      ["add", "shop", "--read", "a"],
      ["add", "b"],
      ["add", "b", "--read", "a", "--write", ""],
      ["add", "b", "--read", "*-carts"],
      ["set", "nobody", "--read", "a"],
      ["anonymous", "all"],
    ];
    for (const args of [...invalid, ["remove", "constructor"], ["rotate", "nobody"]])
      expect((await user(...args)).code, args.join(" ")).to.equal(2);
    expect(fake.version).to.equal(1);
  });
});
