import { createHash } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import type { AccessRules } from "../../../../common/api/auth.ts";
import {
  errorAnswer,
  type ScriptedAnswer,
  ScriptedServer,
  type SeenRequest,
} from "../../client/scripted-server.ts";
import { cli, type CliRun } from "../run-cli.ts";

/** A fake single-node cluster that stores the ACL. */
class AccessDouble {
  version = 0;
  rules: AccessRules = { anonymous: "write", users: {} };
  /** If set, another client stores these rules just before the next update. */
  overtakenBy: AccessRules | undefined;

  answer({ method, target, headers, body }: SeenRequest): ScriptedAnswer {
    if (target === "/admin/v1/members") return this.#json({ members: [] });
    if (target !== "/admin/v1/access" || headers.authorization === undefined)
      return errorAnswer(401, { code: "unauthorized" });
    if (method === "GET") return this.#json(this.rules);
    if (this.overtakenBy !== undefined) this.#set(this.overtakenBy);
    this.overtakenBy = undefined;
    if (headers["if-match"] !== `"${this.version}"`) return errorAnswer(412, { code: "version_conflict" });
    this.#set(JSON.parse(body.toString()) as AccessRules);
    return this.#json({ version: this.version, hash: "ab" });
  }

  #set(rules: AccessRules): void {
    this.rules = rules;
    this.version += 1;
  }

  #json(body: unknown): ScriptedAnswer {
    const headers = { "Content-Type": "application/json", ETag: `"${this.version}"` };
    return { status: 200, headers, body: JSON.stringify(body) };
  }
}

describe("dynamokv user", () => {
  let double = new AccessDouble();
  let server: ScriptedServer;
  let scratch = "";

  before(async () => {
    server = await ScriptedServer.start((request) => double.answer(request));
    scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-user-"));
    writeFileSync(path.join(scratch, "secret"), `1 ${Buffer.alloc(32, 7).toString("base64")}\n`);
  });
  after(async () => {
    await server.stop();
    rmSync(scratch, { recursive: true });
  });
  beforeEach(() => (double = new AccessDouble()));

  const user = (...args: string[]): Promise<CliRun> =>
    cli(["user", ...args, "--admin", server.endpoint, "--secret-file", path.join(scratch, "secret")]);
  const hashOf = (password: string): string => createHash("sha256").update(password).digest("hex");
  const passwordIn = (run: CliRun): string => /^DYNAMOKV_PASSWORD=(\S{43})$/m.exec(run.out)![1]!;

  it("adds a user with a long password, whose hash alone is sent, and tells of the open door", async () => {
    const run = await user("add", "shop", "--write", "carts-*,sessions", "--read", "prices");
    expect(run.code, run.err).to.equal(0);
    expect(run.out).to.match(/^DYNAMOKV_USER=shop\n/);
    expect(run.err).to.include("Clients without a password can still write");
    expect(double.rules.users["shop"]).to.deep.equal({
      passwords: [{ sha256: hashOf(passwordIn(run)) }],
      buckets: [
        { name: "carts-*", can: ["read", "write"] },
        { name: "sessions", can: ["read", "write"] },
        { name: "prices", can: ["read"] },
      ],
    });
    expect((await user()).out).to.match(/\nshop +1 +prices +carts-\*,sessions\n/);
  });

  it("changes rights and leaves the password, or the other way round", async () => {
    const first = passwordIn(await user("add", "shop", "--write", "*"));
    await user("set", "shop", "--read", "a");
    const second = passwordIn(await user("rotate", "shop", "--keep", "1h"));
    const { passwords, buckets } = double.rules.users["shop"]!;
    expect(buckets).to.deep.equal([{ name: "a", can: ["read"] }]);
    expect(passwords.map(({ sha256 }) => sha256)).to.deep.equal([hashOf(second), hashOf(first)]);
    expect(Date.parse(passwords[1]!.until!) - Date.now()).to.be.within(3_500_000, 3_600_000);
    const third = passwordIn(await user("rotate", "shop"));
    expect(double.rules.users["shop"]!.passwords.map(({ sha256 }) => sha256)).to.deep.equal([
      hashOf(third),
      hashOf(second),
    ]);
  });

  it("closes the cluster, and removes a user", async () => {
    await user("add", "shop", "--write", "*");
    expect((await user("anonymous", "none")).out).to.include("Clients without a password may do nothing.");
    await user("remove", "shop");
    expect(double.rules).to.deep.equal({ anonymous: "none", users: {} });
  });

  it("begins again with the rules of somebody who was quicker", async () => {
    double.overtakenBy = { anonymous: "read", users: {} };
    await user("add", "shop", "--read", "a");
    expect(double.rules.anonymous).to.equal("read");
    expect(Object.keys(double.rules.users)).to.deep.equal(["shop"]);
  });

  it("refuses what cannot be meant, and changes nothing", async () => {
    await user("add", "shop", "--read", "a");
    const wrong = [
      ["add", "shop", "--read", "a"],
      ["add", "b"],
      ["set", "nobody", "--read", "a"],
      ["anonymous", "all"],
    ];
    for (const args of [...wrong, ["remove", "constructor"], ["rotate", "nobody"]])
      expect((await user(...args)).code, args.join(" ")).to.equal(2);
    expect(double.version).to.equal(1);
  });
});
