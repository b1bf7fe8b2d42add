import { writeFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { DynamoClient } from "../../../client/client.ts";
import { NO_MAX_AGE } from "../../../common/api/http.ts";
import { expiryQuery } from "../../../node/console/lifetime.ts";
import type { SiblingJson } from "../../../node/console/values.ts";
import { TestStores } from "../../support/clients/test-stores.ts";

const MAX_AGE_S = 43_200;
const KINDS = ["b", "b.lww", "b.doc", "redis.0"];
const NEVER = new Date(NO_MAX_AGE);
const inSeconds = (seconds: number): Date => new Date(Date.now() + 1_000 * seconds);

/** The ways to ask for too long that need no `renewableUntil`, with which a put can be a copy. */
const tooLong = (): { ttlSeconds?: number; maxAgeSeconds?: number; expires?: Date }[] => [
  { ttlSeconds: 0 },
  { ttlSeconds: 1_800_000 },
  { ttlSeconds: MAX_AGE_S + 1 },
  { maxAgeSeconds: MAX_AGE_S + 1 },
  { ttlSeconds: 60, maxAgeSeconds: MAX_AGE_S + 1 },
  { expires: inSeconds(2 * MAX_AGE_S) },
  { expires: NEVER },
];

async function expectRefused(write: Promise<unknown>, label: unknown): Promise<void> {
  const error = await write.catch((reason: unknown) => reason);
  expect(error, JSON.stringify(label)).to.include({ code: "invalid_ttl", status: 400, maybeApplied: false });
}

describe("the maximum age of a bucket", () => {
  let stores: TestStores;
  let instance: Awaited<ReturnType<TestStores["start"]>>;
  let client: DynamoClient;

  const limit = ({ store } = instance): Promise<void> =>
    store.setBuckets(KINDS.map((name) => ({ name, ttlSeconds: 1_800, maxAgeSeconds: MAX_AGE_S })));
  const timesOf = async (bucket: string, key: string, from = client) => {
    const { expires, renewableUntil } = (await from.get(bucket, key)).current!;
    return { expires, renewableUntil };
  };

  beforeEach(async () => {
    stores = new TestStores();
    instance = await stores.start();
    ({ client } = instance);
  });
  afterEach(() => stores.close());

  for (const bucket of KINDS) {
    it(`refuses a put to ${bucket} that asks to outlive it, for a key, an item and in a batch`, async () => {
      await limit();
      const withLimit = [inSeconds(2 * MAX_AGE_S), NEVER].map((renewableUntil) => ({
        ttlSeconds: 60,
        renewableUntil,
      }));
      for (const options of [...tooLong(), ...withLimit])
        for (const key of ["k", { key: "k", sort: "s" }])
          await expectRefused(client.put(bucket, key, [1], options), options);
      const puts = [...tooLong(), {}].map(
        (options, i) => ({ op: "put", bucket, key: `${i}`, value: [1], ...options }) as const,
      );
      const codes = (await client.batch(puts)).map(({ error }) => error?.code);
      expect(codes).to.deep.equal([...tooLong().map(() => "invalid_ttl"), undefined]);
      expect(Object.keys(instance.store.liveValues())).to.deep.equal([`${bucket}/${tooLong().length}`]);
    });

    it(`grants a put to ${bucket} all of it`, async () => {
      await limit();
      const end = inSeconds(MAX_AGE_S - 60);
      for (const options of [
        { ttlSeconds: MAX_AGE_S },
        { ttlSeconds: MAX_AGE_S, maxAgeSeconds: MAX_AGE_S },
        { expires: end },
        { expires: end, renewableUntil: end },
      ]) {
        await client.put(bucket, "k", [1], options);
        expect(Number((await timesOf(bucket, "k")).expires)).to.be.closeTo(Number(end), 600_000);
      }
    });
  }

  for (const bucket of KINDS.filter((name) => name !== "b.doc"))
    it(`refuses such a put to ${bucket} with a context or a condition, and such a lease`, async () => {
      await limit();
      const entry = await client.put(bucket, "k", "old");
      for (const options of tooLong()) {
        await expectRefused(client.put(entry, "new", options), options);
        await expectRefused(client.put(bucket, "k", "new", { ...options, ifMatch: entry.etag }), options);
        await expectRefused(client.put(bucket, "new", "new", { ...options, ifAbsent: true }), options);
        await expectRefused(
          client.update(bucket, "new", () => "new", options),
          options,
        );
      }
      // A new TTL without a limit keeps nothing of the value's lifetime.
      const unlimited = { ttlSeconds: 1_800_000, renewableUntil: NEVER };
      await expectRefused(client.put(entry, "new", unlimited), "context");
      await expectRefused(client.put(bucket, "k", "new", { ...unlimited, ifMatch: entry.etag }), "ETag");
      // Nothing was read, so these times cannot be those of a copy.
      const times = { expires: NEVER, renewableUntil: NEVER };
      for (const condition of [{}, { ifAbsent: true }, { ifMatch: "*" }])
        await expectRefused(client.put(bucket, "k", "new", { ...times, ...condition }), condition);
      for (const atomic of [true, false])
        for (const options of [{ ttlSeconds: 0 }, { maxAgeSeconds: MAX_AGE_S + 1 }])
          await expectRefused(
            client.update(bucket, "k", () => "new", { ...options, atomic }),
            options,
          );
      await expectRefused(client.lease(bucket, "lock", { ttlSeconds: MAX_AGE_S + 1 }), "lease");
      expect(instance.store.liveValues()).to.deep.equal({ [`${bucket}/k`]: ["old"] });
    });

  it("refuses such an update only if it would create the document", async () => {
    await limit();
    await client.put("b.doc", "old", { n: 0 });
    await client.put("b.doc", "deleted", { n: 0 });
    await client.delete("b.doc", "deleted");
    const { renewableUntil } = await timesOf("b.doc", "old");
    for (const options of [...tooLong(), { expires: NEVER, renewableUntil: NEVER }]) {
      for (const key of ["new", "deleted", { key: "old", sort: "s" }])
        await expectRefused(client.document("b.doc", key).increment("n", 1, options), options);
      await client.document("b.doc", "old").increment("n", 1, options);
      expect(await timesOf("b.doc", "old")).to.deep.equal({ expires: renewableUntil, renewableUntil });
    }
    const missing = client.document("b.doc", "new", { ifExists: true, ttlSeconds: 0 }).increment("n");
    expect(await missing.catch((error: unknown) => error)).to.include({ code: "key_not_found" });
    expect(Object.keys(instance.store.liveValues())).to.deep.equal(["b.doc/old"]);
  });

  it("makes the CLI say what was asked for and what is allowed", async () => {
    await limit();
    const put = await instance.run("put", "b.lww", "k", "v", "--ttl", "never");
    expect(put.err).to.match(/an unlimited lifetime.*maximum age of bucket b\.lww is 43200 seconds/);
    const update = await instance.run("doc", "increment", "b.doc", "k", "/", "--ttl", "1d");
    expect(update.err).to.match(/86400 seconds.*maximum age of bucket b\.doc is 43200 seconds/);
    expect([put.code, update.code]).not.to.include(0);
  });

  describe("does not change a longer lifetime from before the setting", () => {
    const LIFETIMES = {
      permanent: {},
      "only a TTL": { ttlSeconds: 10 * MAX_AGE_S },
      renewable: { ttlSeconds: 600, maxAgeSeconds: 10 * MAX_AGE_S },
    };
    const keys = KINDS.flatMap((bucket) => Object.keys(LIFETIMES).map((key) => [bucket, key] as const));
    const allTimes = (from = client) => Promise.all(keys.map(([bucket, key]) => timesOf(bucket, key, from)));
    let original: Awaited<ReturnType<typeof allTimes>>;

    beforeEach(async () => {
      for (const bucket of KINDS)
        for (const [key, options] of Object.entries(LIFETIMES)) await client.put(bucket, key, [1], options);
      original = await allTimes();
      await limit();
    });

    it("in an update", async () => {
      for (const [bucket, key] of keys)
        if (bucket === "b.doc") await client.document(bucket, key).set([], [2]);
        else for (const atomic of [true, false]) await client.update(bucket, key, () => [2], { atomic });
      expect(await allTimes()).to.deep.equal(original);
      await client.update("b.lww", "renewable", () => [3], { ttlSeconds: 2 * MAX_AGE_S });
      expect((await timesOf("b.lww", "renewable")).expires).to.be.above(inSeconds(MAX_AGE_S));
    });

    it("and lets no writer claim a longer one than the key has", async () => {
      const longer = { expires: inSeconds(600), renewableUntil: inSeconds(20 * MAX_AGE_S) };
      for (const times of [longer, { expires: NEVER, renewableUntil: NEVER }])
        for (const bucket of KINDS)
          for (const key of ["renewable", "missing", { key: "permanent", sort: "s" }]) {
            const label = [bucket, key, times];
            await expectRefused(client.put(bucket, key, [2], times), label);
            if (bucket === "b.doc") continue;
            const entry = await client.get(bucket, key);
            await expectRefused(client.put(entry, [2], times), label);
            await expectRefused(client.putBlind(bucket, key, [2], times), label);
            await expectRefused(client.put(bucket, key, [2], { ...times, ifMatch: entry.etag }), label);
          }
      expect(await allTimes()).to.deep.equal(original);
    });

    it("nor one that the key has lost", async () => {
      await client.put("b", "permanent", [2]);
      const claim = { expires: NEVER, renewableUntil: NEVER };
      await expectRefused(client.put(await client.get("b", "permanent"), [3], claim), "replaced");
    });

    for (const atomic of [true, false])
      it(`in an update with atomic: ${atomic} that races with a delete`, async () => {
        const seen: unknown[] = [];
        const change = async (value: unknown) => {
          if (seen.push(value) === 1) await client.delete("b.lww", "permanent");
          return [2];
        };
        await client.update("b.lww", "permanent", change, { atomic });
        expect(seen).to.deep.equal(atomic ? [[1], undefined] : [[1]]);
        expect((await client.get("b.lww", "permanent")).siblings).to.have.length(atomic ? 1 : 0);
      });

    it("in the console", async () => {
      for (const [bucket, key] of keys) {
        const entry = await client.get(bucket, key);
        const times = JSON.parse(JSON.stringify(await timesOf(bucket, key))) as SiblingJson;
        const url = `${instance.store.server.endpoint}/v1/kv/${bucket}/${key}${expiryQuery([times])}`;
        const context = entry.context === "" ? {} : { "X-Dynamo-Context": entry.context };
        const headers = { "Content-Type": "application/json", ...context };
        expect((await fetch(url, { method: "PUT", headers, body: "[2]" })).status, url).to.equal(204);
      }
      expect(await allTimes()).to.deep.equal(original);
    });

    for (const mode of [[], ["--missing"], ["--replace"]])
      it(`in an import ${mode.join("")}`, async () => {
        const file = path.join(stores.directory, "export.jsonl");
        await instance.run("export", file);
        const target = await stores.start();
        await limit(target);
        expect((await target.run("import", file, ...mode)).out).to.equal(`imported ${keys.length} keys\n`);
        expect(await allTimes(target.client)).to.deep.equal(original);
      });
  });

  it("does not limit the expiry of a plain line in an import", async () => {
    await limit();
    const [file, expires] = [path.join(stores.directory, "plain.jsonl"), inSeconds(2 * MAX_AGE_S)];
    const lines = KINDS.map((bucket) => JSON.stringify({ bucket, key: "k", value: [1], expires }));
    writeFileSync(file, lines.join("\n"));
    expect((await instance.run("import", file)).out).to.equal(
      `imported ${KINDS.length} keys\n${KINDS.length} of them expire later than their bucket's maximum age allows, and cannot be renewed\n`,
    );
    for (const bucket of KINDS)
      expect(await timesOf(bucket, "k")).to.deep.equal({ expires, renewableUntil: expires });
  });
});
