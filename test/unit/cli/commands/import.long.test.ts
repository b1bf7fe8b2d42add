import { readdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { gzipSync } from "node:zlib";
import { expect } from "chai";
import type { TestStore } from "../../../support/clients/test-store.ts";
import { failed } from "../../../support/api/cluster-service.ts";
import { cli } from "../../../support/clients/run-cli.ts";
import { TestStores } from "../../../support/clients/test-stores.ts";

/** The put operations in all batches that a store has received. */
function putsTo({ server }: TestStore): Record<string, unknown>[] {
  return server.requests
    .filter(({ method }) => method === "POST")
    .flatMap(
      ({ body }) => (JSON.parse(body.toString()) as { operations: Record<string, unknown>[] }).operations,
    )
    .filter(({ op }) => op === "put");
}

function lineOf(bucket: string, key: string, text: string): string {
  const siblings = [{ value: btoa(text), contentType: "text/plain", modified: "2026-01-01T00:00:00Z" }];
  return `${JSON.stringify({ bucket, key, siblings })}\n`;
}

describe("dynamokv export and import", () => {
  let stores: TestStores;
  let file = "";

  beforeEach(() => {
    stores = new TestStores();
    file = path.join(stores.directory, "store.jsonl");
  });
  afterEach(() => stores.close());

  it("an export and import preserve values, content types and expiry times", async () => {
    const [from, to] = [await stores.start(), await stores.start()];
    for (let i = 0; i < 10; i++) await from.client.putBlind("carts", `k${i}`, { i });
    await from.client.putBlind("carts", "k1", Buffer.from([0, 255]));
    await from.client.putBlind("sessions", "s", "in", { ttlSeconds: 600 });
    expect(await from.run("export", file)).to.include({ code: 0 });
    await to.store.setBuckets([{ name: "carts", ttlSeconds: 600 }]);
    expect(await to.run("import", file)).to.include({ code: 0, out: "imported 11 keys\n" });
    expect(to.store.liveValues()).to.deep.equal(from.store.liveValues());
    const types = (await to.client.get("carts", "k1")).siblings.map(({ contentType }) => contentType);
    expect(types.sort()).to.deep.equal(["application/json", "application/octet-stream"]);
    const { expires } = (await to.client.get("sessions", "s")).siblings[0]!;
    expect(expires!.getTime() - Date.now()).to.be.within(500_000, 601_000);
    expect((await to.client.get("carts", "k0")).current!.expires, "the default TTL").to.equal(undefined);
    const puts = putsTo(to.store);
    expect((await to.run("import", file)).out).to.equal("imported 0 keys\n11 already present\n");
    expect(putsTo(to.store)).to.have.length(puts.length);
  });

  it("- stands for stdout and stdin, or is refused, and never names a file", async () => {
    const [from, to] = [await stores.start(), await stores.start()];
    for (let i = 0; i < 10; i++) await from.client.putBlind("carts", `k${i}`, { i });
    const { endpoint } = to.store.server;
    const pipe = (stdin: string, ...args: string[]) => cli([...args, "--endpoint", endpoint], { stdin });
    const { out, err } = await from.run("export", "-");
    expect(err).to.include("exported 10 keys");
    expect((await from.run("export", "/dev/stdout")).out).to.have.length(out.length);
    expect(await pipe(out, "import", "-")).to.include({ code: 0, out: "imported 10 keys\n" });
    expect(to.store.liveValues()).to.deep.equal(from.store.liveValues());
    expect((await pipe("", "import", "-")).code, "the producer has probably failed").to.equal(2);
    await pipe("piped", "put", "carts", "new", "--file", "-");
    expect(to.store.liveValues()["carts/new"]).to.deep.equal(["piped"]);
    for (const command of [
      "secret new -",
      "backup key -",
      "backup --to -",
      "backup --to s3:/b",
      "backup --to ~/b",
    ])
      expect((await from.run(...command.split(" "))).code, command).to.equal(2);
    expect(readdirSync(".")).not.to.include("-");
  });

  it("export fails and leaves no file if the bucket has no keys", async () => {
    const { client, run } = await stores.start();
    await client.putBlind("carts", "k", "v");
    expect((await run("export", file, "--bucket", "cart")).code).to.equal(2);
    expect(readdirSync(stores.directory)).to.deep.equal(["secret"]);
  });

  for (const bucket of ["b", "b.lww", "b.doc"])
    it(`import into ${bucket} skips keys changed or deleted since the export, unless --replace is given`, async () => {
      const { store, client, run } = await stores.start();
      for (const key of ["kept", "changed", "deleted", "lost"]) await client.put(bucket, key, ["old"]);
      await run("export", file);
      await client.put(bucket, "changed", ["new"]);
      await client.delete(bucket, "deleted");
      await store.lose(`${bucket}/lost`);
      const read = (): Promise<unknown[]> =>
        Promise.all(
          ["changed", "deleted", "lost"].map(async (key) => (await client.get(bucket, key)).json()),
        );
      expect((await run("import", file)).out).to.match(
        /^imported 1 keys\n1 already present\n1 skipped: different values.*\n1 skipped: deleted.*\n.*--missing.*\n.*--replace/,
      );
      expect(await read()).to.deep.equal([["new"], undefined, ["old"]]);
      const replaced = await run("import", file, "--replace", "-o", "json");
      expect(JSON.parse(replaced.out)).to.include({ stored: 2, same: 2 });
      expect(await read()).to.deep.equal([["old"], ["old"], ["old"]]);
    });

  for (const bucket of ["b", "b.lww", "b.doc"])
    it(`a plain line with an expiry gets the maximum age of ${bucket}, and is imported once`, async () => {
      const { store, client, run } = await stores.start();
      await store.setBuckets([{ name: bucket, ttlSeconds: 1_800, maxAgeSeconds: 43_200 }]);
      const expires = new Date(Date.now() + 600_000);
      writeFileSync(file, JSON.stringify({ bucket, key: "s", value: { user: 7 }, expires }));
      await run("import", file);
      expect((await run("import", file, "--replace")).out).to.equal("imported 0 keys\n1 already present\n");
      const session = (await client.get(bucket, "s")).current!;
      expect(session.expires).to.deep.equal(expires);
      expect(Number(session.renewableUntil) - Number(expires)).to.be.closeTo(42_600_000, 300_000);
      expect(await client.renew(bucket, "s")).to.be.above(expires);
    });

  for (const bucket of ["b", "b.lww"])
    it(`an exported value keeps its maximum age in ${bucket}, or its lack of one`, async () => {
      const [from, to] = [await stores.start(), await stores.start()];
      await from.client.put(bucket, "plain", "v", { ttlSeconds: 600 });
      await from.client.put(bucket, "at its limit", "v", { ttlSeconds: 600, maxAgeSeconds: 600 });
      await from.run("export", file);
      await to.store.setBuckets([{ name: bucket, ttlSeconds: 1_800, maxAgeSeconds: 43_200 }]);
      await to.run("import", file);
      expect((await to.run("import", file)).out).to.equal("imported 0 keys\n2 already present\n");
      for (const key of ["plain", "at its limit"]) {
        const { expires, renewableUntil } = (await from.client.get(bucket, key)).current!;
        expect((await to.client.get(bucket, key)).current, key).to.deep.include({ expires, renewableUntil });
      }
    });

  it("import keeps the time at which each sibling was written", async () => {
    const { client, run } = await stores.start();
    const times = ["2021-03-10T18:01:06.000Z", "2019-01-01T00:00:00.000Z"];
    const siblings = times.map((modified) => ({
      value: btoa(modified),
      contentType: "text/plain",
      modified,
    }));
    writeFileSync(file, JSON.stringify({ bucket: "b", key: "k", siblings }));
    expect((await run("import", file)).out).to.equal("imported 1 keys\n");
    const stored = (await client.get("b", "k")).siblings;
    expect(stored.map((each) => [each.text(), each.modified!.toISOString()])).to.have.deep.members(
      times.map((time) => [time, time]),
    );
  });

  for (const bucket of ["b", "b.lww", "b.doc"]) {
    it(`a converted line gets the TTL and maximum age of ${bucket}, counted from the import`, async () => {
      const { store, client, run } = await stores.start();
      await store.setBuckets([{ name: bucket, ttlSeconds: 1_800, maxAgeSeconds: 43_200 }]);
      const modified = new Date("2021-03-10T18:01:06Z");
      const lines = Object.entries({ default: undefined, own: new Date(Date.now() + 600_000) }).map(
        ([key, expires]) => {
          const siblings = [{ value: btoa("[1]"), contentType: "application/json", modified, expires }];
          return JSON.stringify({ bucket, key, converted: true, siblings });
        },
      );
      writeFileSync(file, lines.join("\n"));
      expect((await run("import", file)).out).to.equal("imported 2 keys\n");
      expect((await run("import", file, "--replace")).out).to.equal("imported 0 keys\n2 already present\n");
      for (const [key, ttlMs] of Object.entries({ default: 1_800_000, own: 600_000 })) {
        const session = (await client.get(bucket, key)).current!;
        expect(Number(session.expires) - Date.now(), key).to.be.closeTo(ttlMs, 300_000);
        expect(Number(session.renewableUntil) - Date.now(), key).to.be.closeTo(43_200_000, 300_000);
        if (bucket !== "b.doc") expect(session.modified).to.deep.equal(modified);
      }
    });

    it(`import counts the keys that outlive the maximum age of ${bucket}`, async () => {
      const { store, run } = await stores.start();
      await store.setBuckets([{ name: bucket, ttlSeconds: 1_800, maxAgeSeconds: 43_200 }]);
      const line = (key: string, hours: number): string =>
        `${JSON.stringify({ bucket, key, value: 1, expires: new Date(Date.now() + hours * 3_600_000) })}\n`;
      writeFileSync(file, line("a", 1) + line("b", 24) + line("c", 48));
      expect((await run("import", file)).out).to.match(/^imported 3 keys\n2 of them .* maximum age/);
      writeFileSync(file, line("d", 24));
      expect(JSON.parse((await run("import", file, "-o", "json")).out)).to.include({ beyondMaxAge: 1 });
    });
  }

  it("an imported document keeps its times, and its counters and sets can be updated", async () => {
    const [from, to] = [await stores.start(), await stores.start()];
    const lifetimes = {
      limited: { ttlSeconds: 600, maxAgeSeconds: 900 },
      open: { ttlSeconds: 600 },
      forever: {},
    };
    for (const [key, lifetime] of Object.entries(lifetimes)) {
      await from.client.document("b.doc", key, lifetime).increment("n", 2);
      await from.client.document("b.doc", key).add("tags", ["a", "b"]);
    }
    await from.run("export", file);
    await to.store.setBuckets([{ name: "b.doc", ttlSeconds: 60, maxAgeSeconds: 60 }]);
    expect((await to.run("import", file)).out).to.equal("imported 3 keys\n");
    for (const key of Object.keys(lifetimes)) {
      const { expires, renewableUntil } = (await from.client.get("b.doc", key)).current!;
      expect((await to.client.get("b.doc", key)).current, key).to.deep.include({ expires, renewableUntil });
    }
    await to.client.renew("b.doc", "open", { ttlSeconds: 6_000 });
    expect((await to.run("import", file)).out).to.equal("imported 0 keys\n3 already present\n");
    const updated = await to.client.document("b.doc", "open").apply([
      { op: "increment", path: "n" },
      { op: "remove", path: "tags", members: ["a"] },
    ]);
    expect(updated).to.deep.equal({ n: 3, tags: ["b"] });
  });

  it("import --replace restores a document that differs only in digits that a double would round", async () => {
    const { client, run } = await stores.start();
    writeFileSync(file, lineOf("b.doc", "k", '{"id":9007199254740993}'));
    await client.put("b.doc", "k", '{"id":9007199254740992}', { contentType: "application/json" });
    expect((await run("import", file, "--replace")).out).to.equal("imported 1 keys\n");
    expect((await client.get("b.doc", "k")).text()).to.equal('{"id":9007199254740993}');
  });

  it("import does not overwrite a document that is created after its read", async () => {
    const { store, client, run } = await stores.start();
    writeFileSync(file, lineOf("b.doc", "k", '{"old":1}'));
    const { service } = store.node;
    const { put } = service;
    service.put = async (request) => {
      await client.document("b.doc", "k").set("new", 1);
      return put(request);
    };
    expect((await run("import", file)).out).to.match(/^imported 0 keys\n1 skipped: different values/);
    expect((await client.get("b.doc", "k")).json()).to.deep.equal({ new: 1 });
  });

  it("import puts a document again if its stamp was refused, but only reads it if the outcome is unknown", async () => {
    const { store, run } = await stores.start();
    writeFileSync(file, ["applied", "dropped", "refused"].map((key) => lineOf("b.doc", key, "1")).join(""));
    const { service } = store.node;
    const { put } = service;
    const firstIds = new Map<string, string>();
    service.put = async (request) => {
      const key = Buffer.from(request.key).toString();
      if (!firstIds.has(key)) firstIds.set(key, request.requestId);
      if (request.requestId !== firstIds.get(key)) return put(request);
      if (key === "applied") await put(request);
      return key === "refused"
        ? failed("stamp_refused", "injected")
        : failed("outcome_unknown", "injected", true);
    };
    expect(await run("import", file)).to.include({
      code: 1,
      out: "imported 1 keys\n1 already present\n1 rejected\n",
    });
    expect(store.liveValues()).to.have.all.keys("b.doc/applied", "b.doc/refused");
  });

  it("import --into copies a bucket to one of documents and back, and rejects each key that does not fit", async () => {
    const { store, client, run } = await stores.start();
    await client.put("b", "json", { z: 1, a: {} });
    await client.put("b", "untyped", '{ "n": 1 }');
    await client.put("b", "text", "hello");
    for (const n of [1, 2]) await client.putBlind("b", "siblings", { n });
    await client.put("other", "k", { n: 1 });
    await run("export", file);
    const command = ["import", file, "--bucket", "b", "--into", "b.doc"];
    const { code, out, err } = await run(...command);
    expect([code, out]).to.deep.equal([1, "imported 2 keys\n2 rejected\n"]);
    expect(err)
      .to.match(/b\.doc\/text: .*must be JSON/)
      .and.match(/b\.doc\/siblings: .*2 siblings/);
    expect((await run(...command)).out).to.equal("imported 0 keys\n2 already present\n2 rejected\n");
    await run("export", `${file}2`);
    expect((await run("import", `${file}2`, "--bucket", "b.doc", "--into", "c")).code).to.equal(0);
    expect(Object.entries(store.liveValues()).filter(([name]) => name.startsWith("c/"))).to.have.deep.members(
      [
        ["c/json", ['{"a":{},"z":1}']],
        ["c/untyped", ['{"n":1}']],
      ],
    );
    expect((await run("import", file, "--bucket", "misspelled", "--into", "c")).code).to.equal(2);
  });

  it("import into a last-write-wins bucket rejects siblings and skips deleted keys", async () => {
    const [from, to] = [await stores.start(), await stores.start()];
    for (const key of ["conflict", "out"]) await from.client.putBlind("sessions", key, "first");
    for (const key of ["conflict", "in"]) await from.client.putBlind("sessions", key, "second");
    await from.run("export", file);
    await to.client.delete(await to.client.put("sessions.lww", "out", "here"));
    const command = ["import", file, "--into", "sessions.lww"];
    const { code, out, err } = await to.run(...command);
    expect(out).to.match(/^imported 1 keys\n1 skipped: deleted.*\n1 rejected/);
    expect([code, /jsonl:\d: sessions.lww\/conflict: it has 2 siblings/.test(err)], err).to.deep.equal([
      1,
      true,
    ]);
    expect(to.store.liveValues()).to.deep.equal({ "sessions.lww/in": ["second"] });
    const put = putsTo(to.store).at(-1)!;
    expect(put["context"], "a concurrent delete wins").to.be.a("string").that.is.not.empty;
    const { siblings } = await from.client.get("sessions", "in");
    const { modified } = siblings.find((sibling) => sibling.text() === "second")!;
    expect(put["modified"], "a concurrent put wins").to.equal(modified!.toISOString());
    expect((await to.run(...command)).out).to.match(/^imported 0 keys\n1 already present/);
  });

  it("import completes a partially imported key, but does not reopen a resolved conflict", async () => {
    const [from, to] = [await stores.start(), await stores.start()];
    for (const value of ["one", "two"]) await from.client.putBlind("b", "conflict", value);
    await from.run("export", file);
    to.store.intercept = ({ method, body }) =>
      method === "POST" && body.includes(btoa("two")) ? { status: 404, body: "not a node" } : undefined;
    expect((await to.run("import", file)).code).to.equal(1);
    expect(to.store.liveValues()).to.deep.equal({ "b/conflict": ["one"] });
    to.store.intercept = () => undefined;
    expect((await to.run("import", file)).out).to.equal("imported 1 keys\n");
    expect(to.store.liveValues()).to.deep.equal({ "b/conflict": ["one", "two"] });
    await to.client.put("b", "conflict", "one");
    expect((await to.run("import", file)).out).to.match(/1 skipped: different values/);
    expect(to.store.liveValues()).to.deep.equal({ "b/conflict": ["one"] });
  });

  it("import removes the copies that two concurrent imports have left, and loses no value if it is interrupted", async () => {
    const { store, client, run } = await stores.start();
    for (const value of ["one", "two"]) await client.putBlind("b", "k", value);
    await run("export", file);
    await client.putBlind("b", "k", "one");
    let puts = 0;
    store.intercept = ({ body }) =>
      body.includes('"put"') && ++puts > 1 ? { status: 404, body: "not a node" } : undefined;
    expect((await run("import", file)).code).to.equal(1);
    expect(store.liveValues()["b/k"]).to.include.members(["one", "two"]);
    store.intercept = () => undefined;
    expect((await run("import", file)).out).to.equal("imported 1 keys\n");
    expect(store.liveValues()).to.deep.equal({ "b/k": ["one", "two"] });
  });

  it("import stores a value once if the put of a killed import is executed after its read", async () => {
    const { store, run } = await stores.start();
    writeFileSync(file, lineOf("b", "k", "v"));
    const { service } = store.node;
    const { put } = service;
    service.put = async (request) => {
      service.put = put;
      await put({ ...request, requestId: "of-the-killed-import" });
      return put(request);
    };
    expect((await run("import", file)).out).to.equal("imported 1 keys\n");
    expect(store.liveValues()).to.deep.equal({ "b/k": ["v"] });
  });

  it("import stores a value once if the response to its put is lost", async () => {
    const { store, run } = await stores.start();
    writeFileSync(file, lineOf("b", "k", "v"));
    const { service } = store.node;
    const { put } = service;
    service.put = async (request) => {
      service.put = put;
      await put(request);
      return failed("coordinator_lost", "injected", true);
    };
    expect((await run("import", file)).out).to.equal("imported 1 keys\n");
    expect(store.liveValues()).to.deep.equal({ "b/k": ["v"] });
  });

  it("import sends 100 keys per request, and resends only the operations that failed transiently", async () => {
    const { store, run } = await stores.start();
    const keys = [...Array.from({ length: 200 }, (_, i) => `k${i}`), "k199"];
    writeFileSync(file, keys.map((key) => lineOf("b", key, "v")).join(""));
    const failures = new Map([
      ["get k1", failed("overloaded", "injected")],
      ["get k2", failed("quorum_unreachable", "injected")],
      ["put k3", failed("overloaded", "injected")],
      ["put k4", failed("coordinator_lost", "injected", true)],
    ]);
    store.node.service.failure = (method, { key }) => {
      const name = `${method} ${Buffer.from(key!).toString()}`;
      const failure = failures.get(name);
      failures.delete(name);
      return failure;
    };
    expect((await run("import", file)).code).to.equal(0);
    expect(Object.values(store.liveValues())).to.deep.equal(Array.from({ length: 200 }, () => ["v"]));
    const count = (key: string): number => putsTo(store).filter((put) => put["key"] === key).length;
    expect([failures.size, count("k3"), count("k4"), count("k5")]).to.deep.equal([0, 2, 2, 1]);
    expect(store.server.requests.length).to.be.below(17);
  });

  it("import stores plain values as the file has them, and a repetition changes nothing", async () => {
    const { store, client, run } = await stores.start();
    await store.setBuckets([{ name: "b", ttlSeconds: 600 }]);
    const json = '{"2": 1.0, "1": [9007199254740993, "}\\",:"]}';
    const lines = [
      `\uFEFF{"key": "a b%20é", "value": ${json} }\r`,
      '{"key":"text","value":"FRA"}',
      "",
      '{"key":"null","value":null,"expires":"2040-01-01T02:00:00+02:00"}',
      '{"key":"text","sort":"1","base64":"WzFd","contentType":"text/x-list"}',
      "\n",
    ];
    writeFileSync(file, lines.join("\n"));
    for (const [bucket, text] of [
      ["b", "FRA"],
      ["b.lww", "FRA"],
      ["b.doc", '"FRA"'],
    ] as const) {
      expect(await run("import", file, "--into", bucket)).to.include({ code: 0, out: "imported 4 keys\n" });
      expect((await run("import", file, "--into", bucket)).out).to.equal(
        "imported 0 keys\n4 already present\n",
      );
      expect((await client.get(bucket, "text")).text()).to.equal(text);
      expect((await client.get(bucket, "a b%20é")).text()).to.include("9007199254740993");
      expect((await client.get(bucket, { key: "text", sort: "1" })).text()).to.equal("[1]");
      expect((await client.get(bucket, "null")).siblings[0]!.expires).to.deep.equal(new Date("2040-01-01Z"));
    }
    const [stored] = (await client.get("b", "a b%20é")).siblings;
    expect([stored!.text(), stored!.contentType]).to.deep.equal([json, "application/json"]);
    expect(stored!.expires, "the bucket's TTL").to.be.a("date");
  });

  it("import keeps a string a string in a document, unless its content type is JSON", async () => {
    const { store, run } = await stores.start();
    const lines = ["text/plain", "application/json"].map((contentType, i) =>
      JSON.stringify({ key: `k${i}`, value: "123", contentType }),
    );
    writeFileSync(file, lines.join("\n"));
    await run("import", file, "--into", "b.doc");
    expect(store.liveValues()).to.deep.equal({ "b.doc/k0": ['"123"'], "b.doc/k1": ["123"] });
  });

  for (const bucket of ["b", "b.lww", "b.doc"])
    it(`import --replace into ${bucket} sets the file's expiry on a value that is otherwise the same`, async () => {
      const { client, run } = await stores.start();
      const expiry = async (): Promise<unknown> => (await client.get(bucket, "k")).siblings[0]!.expires;
      await client.put(bucket, "k", [1]);
      for (const expires of ["2045-01-01T00:00:00Z", "2040-01-01T00:00:00Z"]) {
        writeFileSync(file, JSON.stringify({ bucket, key: "k", value: [1], expires }));
        await run("import", file, "--replace");
        expect(await expiry()).to.deep.equal(new Date(expires));
      }
      await run("export", `${file}2`);
      await client.put(bucket, "k", [1]);
      await run("import", `${file}2`, "--replace");
      expect(await expiry(), "a put has removed the TTL").to.deep.equal(new Date("2040-01-01Z"));
    });

  it("import does not overwrite a last-write-wins value that is put after its read", async () => {
    const { store, client, run } = await stores.start();
    writeFileSync(file, '{"bucket":"b.lww","key":"k","value":"old"}');
    const { service } = store.node;
    const { put } = service;
    service.put = async (request) => {
      service.put = put;
      await client.put("b.lww", "k", "new");
      return put(request);
    };
    await run("import", file);
    expect(store.liveValues()).to.deep.equal({ "b.lww/k": ["new"] });
  });

  it("import takes the usual spellings of a time with an offset", async () => {
    const { client, run } = await stores.start();
    const times = [
      "2040-01-31 10:00:00Z",
      "2040-01-31t10:00:00.000z",
      "2040-01-31 12:00:00+02",
      "2040-01-31T05:00:00-05",
      "2040-01-31 15:30:00 +0530",
      "2040-01-31T10:00Z",
    ];
    const lines = times.flatMap((expires) => [
      { key: `plain ${expires}`, value: 1, expires },
      {
        key: encodeURIComponent(`exported ${expires}`),
        siblings: [{ value: "dg==", contentType: "text/plain", modified: "2026-01-01 00:00Z", expires }],
      },
    ]);
    writeFileSync(file, lines.map((line) => JSON.stringify(line)).join("\n"));
    const { code, err } = await run("import", file, "--into", "b");
    expect(code, err).to.equal(0);
    for (const key of times.flatMap((time) => [`plain ${time}`, `exported ${time}`]))
      expect((await client.get("b", key)).current!.expires, key).to.deep.equal(
        new Date("2040-01-31T10:00:00Z"),
      );
  });

  it("import names the line and the field of a mistake, and stores nothing of that file", async () => {
    const { store, run } = await stores.start();
    const good = '{"bucket":"b","key":"good","value":1}\n';
    const plain = (fields: object): string => JSON.stringify({ bucket: "b", key: "k", value: 1, ...fields });
    const exported = (sibling: object, fields = {}): string =>
      plain({
        value: undefined,
        siblings: [{ value: "dg==", contentType: "text/plain", ...sibling }],
        ...fields,
      });
    const modified = "2026-01-01T00:00:00Z";
    const expectRefusal = async (
      content: string | Buffer,
      problem: string,
      ...flags: string[]
    ): Promise<void> => {
      writeFileSync(file, content);
      const { code, err } = await run("import", file, ...flags);
      expect([code, err.includes(`${file}:${problem}`)], `${problem}: ${err}`).to.deep.equal([2, true]);
    };
    for (const [line, problem] of [
      [exported({ value: "FRA", modified }), '"siblings[0].value" must be padded base64'],
      [exported({ value: "Peru" }), '"siblings[0].modified" is missing'],
      [exported({ modified }, { key: "a b" }), '"key" must be percent-encoded'],
      [exported({ modified, ttlSeconds: 60 }), 'unknown field "siblings[0].ttlSeconds"'],
      [exported({ modified }, { converted: "yes" }), '"converted" must be true or false'],
      [exported({ modified }, { expires: modified }), 'unknown field "expires"'],
      [plain({ ttl: 60 }), 'unknown field "ttl"'],
      [plain({ bucket: undefined }), '"bucket" is missing'],
      [plain({ key: 7 }), '"key" must be a string, not a number'],
      [plain({ key: "k".repeat(1_025) }), '"key" is longer'],
      [plain({ key: "good" }), '"key" is the same as in line 1'],
      [plain({ sort: null }), '"sort" must be a string'],
      [plain({ value: undefined }), '"value" is missing'],
      [plain({ value: "\uD800" }), '"value" has a lone surrogate'],
      [plain({ value: "FRA", contentType: "application/json" }), '"value" is a string'],
      [plain({ value: undefined, base64: "FRA" }), '"base64" must be'],
      [plain({ expires: "2040-01-01T00:00:00" }), '"expires" must be a time'],
      [plain({ expires: "2040-02-30T00:00:00Z" }), '"expires" must be a time'],
      [plain({ value: "é", contentType: "text/plain; charset=iso-8859-1" }), '"contentType" names another'],
      ['{"bucket":"b","key":"k","value":1,"value":2}', '"value" appears twice'],
      [exported({ modified }).replace("{", '{"key":"other",'), '"key" appears twice'],
      [`[${plain({})}]`, "found an array"],
      ["{", "not JSON"],
    ])
      await expectRefusal(good + line!, `2: ${problem}`);
    await expectRefusal(Buffer.from(good + plain({ value: "é" }), "latin1"), "2: the line is not UTF-8");
    await expectRefusal(Buffer.from(`\uFEFF${good}`, "utf16le"), "1: the file is UTF-16");
    await expectRefusal((good + good).replaceAll("\n", "\r"), "1: the lines end with CR");
    await expectRefusal(gzipSync(good), "1: the file is compressed");
    await expectRefusal(good + plain({ bucket: "c" }), '2: "bucket" is c', "--into", "d");
    const { endpoint } = store.server;
    expect(
      (await cli(["import", "-", "--into", "d", "--endpoint", endpoint], { stdin: good })).code,
    ).to.equal(2);
    expect((await run("import", stores.directory)).code).to.equal(2);
    expect((await run("import", `${file}.part`)).err).to.include("unfinished export");
    expect(store.liveValues()).to.deep.equal({});
  });

  it("import continues after a rejected key, and names its line", async () => {
    const { store, run } = await stores.start();
    writeFileSync(file, ["one", "large", "two"].map((key) => lineOf("b", key, "v")).join(""));
    store.node.service.failure = (method, { key }) =>
      method === "put" && Buffer.from(key!).toString() === "large"
        ? failed("record_too_large", "injected")
        : undefined;
    const { code, out, err } = await run("import", file);
    expect([code, out]).to.deep.equal([1, "imported 2 keys\n1 rejected\n"]);
    expect(err).to.include(`rejected: ${file}:2: b/large: injected`);
  });
});
