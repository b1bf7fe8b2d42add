import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { DynamoClient, type Sibling } from "../../client/client.ts";
import { DynamoError } from "../../client/errors.ts";
import {
  type CommandOptions,
  expectCode,
  LocalClusterHarness,
} from "../support/real/local-cluster-harness.ts";

/** Runs a command on a machine whose clock is wrong by this many hours. */
function withClockOffset(hours: number): CommandOptions {
  const source = `const Real = Date, now = () => Real.now() + ${hours * 3_600_000};
    globalThis.Date = class extends Real {
      constructor(...args) { super(...(args.length === 0 ? [now()] : args)); }
      static now = now;
    };`;
  return {
    env: {
      NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(source)}`,
      DYNAMOKV_TIMEOUT_MS: "30000",
    },
  };
}

describe("cluster: disaster recovery from a backup", () => {
  const [lost, fresh] = [new LocalClusterHarness(), new LocalClusterHarness()];
  const location = mkdtempSync(path.join(os.tmpdir(), "dynamokv-backups-"));
  const env = { DYNAMOKV_MAX_VALUE_BYTES: String(8 * 2 ** 20) };
  const large = randomBytes(7 * 2 ** 20);
  const clients: DynamoClient[] = [];
  let backup: { id: string; signedBy: string };
  let original: Map<string, Sibling>;
  let password = "";

  const onLost = (args: string[]) => lost.cli(1, args);
  const onFresh = (args: string[]) => fresh.cli(1, args);

  function connect(cluster: LocalClusterHarness, credentials = {}): DynamoClient {
    clients.push(
      new DynamoClient({ endpoints: [cluster.nodes(1)[0]!.client], timeoutMs: 30_000, ...credentials }),
    );
    return clients.at(-1)!;
  }

  async function scanAll(client: DynamoClient): Promise<Map<string, Sibling>> {
    const values = new Map<string, Sibling>();
    let after: string | undefined;
    do {
      const page = await client.scan({ after });
      for (const { key, current } of page.items) values.set(String(key), current!);
      after = page.next;
    } while (after !== undefined);
    return values;
  }

  before(async () => {
    for (const run of await Promise.all([
      lost.upWith(env, "--nodes", "1"),
      fresh.upWith(env, "--nodes", "1"),
    ]))
      expectCode(run, 0);
    const client = connect(lost);
    await client.put("sessions.lww", "forever", "f");
    expectCode(await onLost(["bucket", "set", "sessions.lww", "--ttl", "30m", "--max-age", "12h"]), 0);
    await client.put("sessions.lww", "token", "t", { ttlSeconds: 1_800, maxAgeSeconds: 1_800 });
    await client.putBlind("plain", "session", "s", { ttlSeconds: 1_800, maxAgeSeconds: 43_200 });
    await client.putBlind("plain", "large", large, { ttlSeconds: 1_800, maxAgeSeconds: 7_200 });
    expectCode(await onLost(["bucket", "set", "plain", "--quota-keys", "1", "--changes", "1h"]), 0);
    original = await scanAll(client);
    const user = await onLost(["user", "add", "shop", "--write", "carts", "-o", "json"]);
    ({ password } = JSON.parse(expectCode(user, 0).out) as { password: string });
    expectCode(await onLost(["user", "anonymous", "none"]), 0);
    const created = await lost.command(1, ["backup", "--to", location, "-o", "json"], withClockOffset(24));
    backup = JSON.parse(expectCode(created, 0).out) as typeof backup;
  });
  after(async () => {
    for (const client of clients) client.close();
    await Promise.all([lost.remove(), fresh.remove()]);
    rmSync(location, { recursive: true });
  });

  it("restore trusts neither another cluster's backup nor the new cluster's empty one by default", async () => {
    expect(expectCode(await onFresh(["restore", "--from", location]), 2).err).to.include("--signed-by");
    expectCode(await onFresh(["backup", "--to", location]), 0);
    const { err } = expectCode(await onFresh(["restore", "--from", location]), 2);
    expect(err).to.include("is empty").and.to.include(backup.id);
  });

  it("sets no quota before all keys are written, because a full bucket exceeds it", async () => {
    const restore = ["restore", "--from", location, "--signed-by", backup.signedBy];
    // The misspelled bucket ends the restore with an error, after the keys of the other one.
    expectCode(await onFresh([...restore, "--bucket", "plain", "--bucket", "misspelled"]), 2);
    expect(expectCode(await onFresh(["bucket", "list"]), 0).out).to.match(/^plain .* 1h +none\b/m);
  });

  it("restores bucket settings, expiry times and maximum ages, whatever the machine's clock says", async () => {
    const restore = ["restore", "--from", location, "--signed-by", backup.signedBy];
    const { out, err } = expectCode(await fresh.command(1, restore, withClockOffset(1)), 0);
    expect(out).to.equal("restored 2 keys\n2 already present\n");
    expect(err).to.match(/--users: user shop, anonymous access "none"/);
    expect(expectCode(await onFresh(["bucket", "list"]), 0).out)
      .to.match(/^sessions.lww +last-write-wins +30m +12h +none +none\b/m)
      .and.match(/^plain .* 1h +1 keys /m);
    expectCode(await onFresh(["bucket", "set", "plain", "--quota-keys", "100"]), 0);
    const restored = await scanAll(connect(fresh));
    for (const [key, before] of original) {
      const after = restored.get(key)!;
      expect(Buffer.compare(after.bytes, before.bytes), key).to.equal(0);
      for (const time of ["expires", "renewableUntil"] as const)
        expect(after[time], `${key} ${time}`).to.deep.equal(before[time]);
    }
    const renewed = await connect(fresh).renew("plain", "session", { ttlSeconds: 86_400 });
    expect(renewed).to.deep.equal(restored.get("session")!.renewableUntil);
  });

  it("does not end a change feed by restoring the settings of its bucket", async () => {
    expectCode(await onFresh(["bucket", "set", "sessions.lww", "--ttl", "never", "--changes", "2h"]), 0);
    const restore = [
      "restore",
      "--from",
      location,
      "--signed-by",
      backup.signedBy,
      "--bucket",
      "sessions.lww",
    ];
    expect(expectCode(await onFresh(restore), 0).err).to.include("sessions.lww has different settings");
    expect(expectCode(await onFresh(["bucket", "list"]), 0).out).to.match(/^sessions.lww .* never +- +2h /m);
  });

  it("restore --replace undoes a changed TTL or maximum age of an unchanged value", async () => {
    const client = connect(fresh);
    await client.put("sessions.lww", "forever", "f", { ttlSeconds: 600 });
    await client.update("plain", "session", () => "s", { maxAgeSeconds: 86_400 });
    const skipped = await onFresh(["restore", "--from", location, "--signed-by", backup.signedBy]);
    expect(skipped.out).to.include("2 already present\n2 skipped");
    const { out } = expectCode(
      await onFresh(["restore", "--from", location, "--signed-by", backup.signedBy, "--replace"]),
      0,
    );
    expect(out).to.equal("restored 2 keys\n2 already present\n");
    expect((await client.get("sessions.lww", "forever")).current!.expires).to.equal(undefined);
    expect((await client.get("plain", "session")).current!.renewableUntil).to.deep.equal(
      original.get("session")!.renewableUntil,
    );
  });

  it("restore --users restores passwords, permissions and the anonymous setting", async () => {
    expectCode(await onFresh(["restore", "--from", location, "--signed-by", backup.signedBy, "--users"]), 0);
    const shop = connect(fresh, { user: "shop", password });
    await shop.putBlind("carts", "alice", "book");
    const statusOf = (call: Promise<unknown>) =>
      call.catch((error: unknown) => error instanceof DynamoError && error.status);
    expect(await statusOf(shop.get("plain", "session"))).to.equal(403);
    expect(await statusOf(connect(fresh).get("carts", "alice"))).to.equal(401);
  });
});
