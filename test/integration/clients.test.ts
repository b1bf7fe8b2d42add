import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { SIBLINGS_TYPE } from "../../common/api/http.ts";
import { RawConnection, request } from "../support/api/raw-http.ts";
import { validatedCounts } from "../support/api/response-validation.ts";
import { describeClientCases } from "../support/clients/client-suite.ts";
import { TypeScriptRunner } from "./clients/typescript-runner.ts";
import { useSharedCluster } from "./shared-cluster.ts";

const POLLS = 1_000;
const PIPELINE_DEPTH = 50;
const BLIND = { "X-Dynamo-Context": "none" };

describe("cluster: clients", () => {
  const harness = useSharedCluster();
  const nodes = harness.nodes(3);
  const [first, second] = nodes.map(({ client }) => `http://${client}/v1/kv`);

  interface SiblingsDocument {
    readonly siblings: readonly { readonly text: string }[];
    readonly context: string;
  }

  it("the harness validates responses against the OpenAPI documents", async () => {
    const before = { ...validatedCounts };
    const client = new DynamoClient({
      endpoints: nodes.map((node) => `http://${node.client}`),
      timeoutMs: 30_000,
    });
    await client.putBlind("http", "compared", ["milk"]);
    await client.get("http", "compared");
    await (await fetch(`${first}/http/compared`)).text();
    client.close();
    expect(validatedCounts.client).to.be.above(before.client);
    expect(validatedCounts.fetch).to.be.above(before.fetch);
  });

  it("the same read-modify-write over plain HTTP works for zero, one and five siblings", async () => {
    for (const count of [0, 1, 5]) {
      const url = `${first}/http/cart-${count}`;
      for (let i = 0; i < count; i++)
        await fetch(url, { method: "PUT", headers: BLIND, body: JSON.stringify([`item ${i}`]) });
      const document = (await (
        await fetch(url, { headers: { Accept: SIBLINGS_TYPE } })
      ).json()) as SiblingsDocument;
      const cart = document.siblings.flatMap(({ text }) => JSON.parse(text) as string[]);
      expect(cart).to.have.length(count);
      const headers = { "X-Dynamo-Context": document.context };
      const written = await fetch(url, { method: "PUT", headers, body: JSON.stringify([...cart, "milk"]) });
      expect(written.status).to.equal(204);
      expect(await (await fetch(url)).json()).to.deep.equal([...cart, "milk"]);
    }
  });

  it("rejects a put of a modified siblings document that the client mistook for the value", async () => {
    const url = `${first}/http/mistaken`;
    for (const item of ["milk", "bread"])
      await fetch(url, { method: "PUT", headers: BLIND, body: JSON.stringify([item]) });
    const mistaken = { ...((await (await fetch(url)).json()) as SiblingsDocument), butter: 1 };
    const response = await fetch(url, { method: "PUT", body: JSON.stringify(mistaken) });
    expect([response.status, await response.text()].join()).to.match(/^400,.*unmerged_siblings/);
  });

  it(`${POLLS} polls of an unchanged key return 304, and a write on another node changes the ETag`, async () => {
    const [here, there] = [first, second].map((node) => `${node}/http/flags`);
    await fetch(there!, { method: "PUT", body: "on" });
    const tag = (await fetch(here!)).headers.get("etag")!;
    const poll = request("GET", new URL(here!).pathname, [`If-None-Match: ${tag}`]);
    const [host, port] = nodes[0]!.client.split(":");
    const connection = new RawConnection({ host: host!, port: Number(port) });
    for (let polled = 0; polled < POLLS; polled += PIPELINE_DEPTH) {
      connection.write(poll.repeat(PIPELINE_DEPTH));
      for (let i = 0; i < PIPELINE_DEPTH; i++) expect((await connection.readResponse()).status).to.equal(304);
      expect(connection.unread).to.equal("");
    }
    await fetch(there!, { method: "PUT", body: "off" });
    connection.write(poll);
    const changed = await connection.readResponse();
    connection.destroy();
    expect(changed.status).to.equal(200);
    expect(changed.headers.get("etag")).to.not.equal(tag);
  });

  it("a client whose clock is wrong puts and deletes documents, also in a batch", async () => {
    const writes: [(client: DynamoClient) => Promise<unknown>, number | undefined][] = [
      [(client) => client.document("clock.doc", "k").put(1), 1],
      [(client) => client.document("clock.doc", "k").delete(), undefined],
      [(client) => client.batch([{ op: "put", bucket: "clock.doc", key: "k", value: 2 }]), 2],
    ];
    const { now } = Date;
    Date.now = () => now() - 3_600_000;
    try {
      for (const [write, expected] of writes) {
        // A new client does not know cluster time yet.
        const client = new DynamoClient({ endpoints: [`http://${nodes[0]!.client}`], timeoutMs: 30_000 });
        await write(client);
        expect(await client.document("clock.doc", "k").get()).to.equal(expected);
        client.close();
      }
    } finally {
      Date.now = now;
    }
  });

  describe("concurrent calls without a context take turns", () => {
    const client = new DynamoClient({
      endpoints: nodes.map((node) => `http://${node.client}`),
      timeoutMs: 30_000,
    });
    const bucket = client.bucket("turns");
    after(() => client.close());

    it("200 puts all succeed and leave one value, whose delete reveals no other", async () => {
      const entries = await Promise.all(Array.from({ length: 200 }, (_, i) => bucket.put("burst", i)));
      const { value } = await bucket.get<number>("burst");
      await bucket.delete(entries[value!]!);
      expect((await bucket.get("burst")).exists).to.equal(false);
    });

    const append = (key: string) => bucket.update<string[]>(key, (list = []) => [...list, "eggs"]);
    const put = (item: string) => (key: string) => bucket.put(key, [item]);
    for (const [name, earlier, later, allowed] of [
      ["two puts", put("a"), put("b"), ["a", "b"]],
      ["an update and a delete", append, (key: string) => bucket.delete(key), [undefined, "eggs"]],
      ["an update and a put", append, put("new"), ["new", "new,eggs"]],
    ] as const)
      it(name, async () => {
        for (let delayMs = 0; delayMs < 12; delayMs++) {
          const key = `${name} ${delayMs}`;
          await bucket.put(key, ["old"]);
          await Promise.all([earlier(key), sleep(delayMs).then(() => later(key))]);
          expect((await bucket.get<string[]>(key)).value?.join(), key).to.be.oneOf(allowed);
        }
      });
  });

  describeClientCases(harness, () => new TypeScriptRunner());
});
