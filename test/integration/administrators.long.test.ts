import { createHash } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect } from "node:net";
import path from "node:path";
import { expect } from "chai";
import { adminTokenFrom, ensureClusterSecret } from "../../cli/secrets.ts";
import { ENV } from "../../common/api/deployment.ts";
import {
  type CommandRun,
  dynamokv,
  expectCode,
  LocalClusterHarness,
} from "../support/real/local-cluster-harness.ts";
import { until } from "../support/until.ts";

describe("cluster: named administrators and the audit log", () => {
  const harness = new LocalClusterHarness();
  const node = harness.nodes(1)[0]!;
  const passwords = new Map<string, string>();

  /** Runs a command as a user who does not have the cluster secret. */
  const as = (user: string, ...args: string[]): Promise<CommandRun> =>
    dynamokv([...args, "--endpoint", `http://${node.client}`, "--admin", `http://${node.admin}`], {
      env: { DYNAMOKV_USER: user, DYNAMOKV_PASSWORD: passwords.get(user)! },
    });
  const remember = (user: string, run: CommandRun): unknown =>
    passwords.set(user, /PASSWORD=(\S+)/.exec(expectCode(run, 0).out)![1]!);
  const entries = (): Record<string, unknown>[] =>
    readFileSync(node.logFile, "utf8")
      .split("\n")
      .filter((line) => line.includes('"audit":true'))
      .map((line) => JSON.parse(line) as Record<string, unknown>);
  function awaitEntry(fields: Record<string, unknown>): Promise<Record<string, unknown>> {
    const matches = (entry: Record<string, unknown>): boolean =>
      Object.entries(fields).every(([name, value]) => entry[name] === value);
    return until(`the audit entry ${JSON.stringify(fields)}`, () => entries().find(matches) ?? false);
  }

  before(async () => {
    expectCode(await harness.upWith({ [ENV.logLevel]: "error" }, "--nodes", "1"), 0);
    remember(
      "ada",
      await harness.cli(1, ["user", "add", "ada", "--admin-permission", "write", "--write", "*"]),
    );
    remember("bob", await as("ada", "user", "add", "bob", "--admin-permission", "read", "--read", "*"));
  });
  after(() => harness.remove());

  it("records who changed which user, and tells the cluster secret from an administrator", async () => {
    const change = { event: "admin_request", method: "PUT", path: "/admin/v1/access", outcome: "allowed" };
    await awaitEntry({ ...change, user: "cluster", credential: "cluster_secret" });
    const { details } = await awaitEntry({
      ...change,
      user: "ada",
      credential: "password",
      remote: "127.0.0.1",
    });
    expect(details).to.deep.equal({
      users: [
        { name: "bob", change: "added", admin: "read", buckets: [{ name: "*", permissions: ["read"] }] },
      ],
    });
  });

  it("lets a read-only administrator make a signed backup, which the other one restores", async () => {
    const [key, backups] = [
      path.join(harness.directory, "signing-key"),
      path.join(harness.directory, "backups"),
    ];
    await ensureClusterSecret(key);
    expectCode(await as("ada", "put", "carts", "confidential-key", "confidential-value"), 0);
    const backup = await as(
      "bob",
      "backup",
      "--to",
      backups,
      "--signing-key",
      key,
      "--keep",
      "1",
      "-o",
      "json",
    );
    const { signedBy, keys } = JSON.parse(expectCode(backup, 0).out) as { signedBy: string; keys: number };
    expect(keys).to.equal(1);
    expect((await as("bob", "user", "remove", "ada")).err).to.include('lacks the admin permission "write"');
    await awaitEntry({ user: "bob", method: "PUT", outcome: "denied" });
    expectCode(await as("ada", "user", "remove", "bob"), 0);
    expect((await as("bob", "user", "list")).err).to.include("invalid user name or password");
    await awaitEntry({ event: "authentication_failed", listener: "admin", claimedUser: "bob" });
    const restore = await as("ada", "restore", "--from", backups, "--signed-by", signedBy, "--users");
    expect(expectCode(restore, 0).err).to.include("Restored user bob");
  });

  it("records failed authentication on the client, Redis and peer ports, and never a secret", async () => {
    const password = passwords.get("ada")!;
    const get = async (address: string, credentials: string): Promise<number> => {
      const headers = { Authorization: `Basic ${btoa(credentials)}` };
      return (await fetch(`http://${address}/v1/kv/carts/confidential-key`, { headers })).status;
    };
    expect(await get(node.admin, `ada:${password}`)).to.equal(200);
    expect(await get(node.client, `${password}:ada`)).to.equal(401);
    expect(await get(node.client, `eve:${password}`)).to.equal(401);
    for (const address of [node.redis, node.peer]) {
      const [host, port] = address.split(":");
      const socket = connect(Number(port), host).resume();
      socket.end(`*3\r\n$4\r\nAUTH\r\n$3\r\neve\r\n$${password.length}\r\n${password}\r\n`);
      await once(socket, "close");
    }
    await awaitEntry({ user: "ada", path: "/v1/kv/carts/*", outcome: "allowed" });
    const failure = { event: "authentication_failed", remote: "127.0.0.1" };
    for (const listener of ["client", "redis"])
      await awaitEntry({ ...failure, listener, claimedUser: "eve" });
    await awaitEntry({ ...failure, listener: "peer" });
    const hashes = [...passwords.values()].map((text) => createHash("sha256").update(text).digest("hex"));
    const token = await adminTokenFrom(path.join(harness.directory, "cluster-secret"));
    for (const secret of [...passwords.values(), ...hashes, token, "confidential"])
      expect(JSON.stringify(entries())).not.to.include(secret);
  });
});
