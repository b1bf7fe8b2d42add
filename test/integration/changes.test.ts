import { expect } from "chai";
import { setChangeRetention } from "../support/real/change-retention.ts";
import { sendJson } from "../support/api/json-requests.ts";
import { useSharedCluster } from "./shared-cluster.ts";

interface Page {
  readonly records: { key: string; sort?: string; siblings: { value?: string; expires?: string }[] }[];
  readonly next: string;
  readonly more: boolean;
  readonly caughtUp: boolean;
}

/** Faults are tested in feed.test.ts and in the simulator. */
describe("cluster: the change feed over HTTP", () => {
  const harness = useSharedCluster();
  const nodes = harness.nodes(4);
  let requests = 0;
  /** Each request goes to the next node. */
  const send = (method: string, target: string, body?: unknown) =>
    sendJson(nodes[requests++ % nodes.length]!, method, target, { body });
  const errorOf = async (target: string, method = "GET") => {
    const { status, json } = await send(method, `changes/${target}`);
    return `${status} ${(json as { error?: { code: string } }).error?.code}`;
  };

  async function readPage(target: string): Promise<Page> {
    const { status, json } = await send("GET", `changes/${target}`);
    expect(status, JSON.stringify(json)).to.equal(200);
    return json as Page;
  }

  /** Turns the feed on, and returns a cursor. */
  async function start(bucket: string, query = ""): Promise<string> {
    await setChangeRetention(harness, 4, [bucket, "1h"]);
    const { records, next } = await readPage(`${bucket}?${query}`);
    expect(records).to.deep.equal([]);
    return next;
  }

  /** Applies the pages to a copy, in which a deleted key has no values. */
  async function catchUp(bucket: string, after: string, query = "") {
    const copy: Record<string, unknown[]> = {};
    for (let caughtUp = false; !caughtUp;) {
      const page = await readPage(`${bucket}?after=${after}${query}`);
      for (const { key, sort, siblings } of page.records)
        copy[[key, sort ?? []].flat().join("/")] = siblings.map(
          ({ value }) => value && (JSON.parse(Buffer.from(value, "base64").toString()) as unknown),
        );
      ({ next: after, caughtUp } = page);
    }
    return { copy, after };
  }

  for (const bucket of ["feed", "feed.lww", "feed.doc"])
    it(`reports the existing keys and items of ${bucket}, and then what changes`, async () => {
      for (const target of [
        `kv/${bucket}/old`,
        `kv/${bucket}/kept`,
        `items/${bucket}/kept/1`,
        "kv/other-feed/old",
      ])
        await send("PUT", target, { n: 1 });
      const first = await catchUp(bucket, await start(bucket), "&limit=2");
      expect(first.copy).to.deep.equal({ old: [{ n: 1 }], kept: [{ n: 1 }], "kept/1": [{ n: 1 }] });

      await send("DELETE", `kv/${bucket}/old`);
      for (const target of [`kv/${bucket}/a%2Fb`, `items/${bucket}/kept/1`, "kv/other-feed/new"])
        await send("PUT", target, { n: 2 });
      const second = await catchUp(bucket, first.after, "&limit=2");
      expect(second.copy).to.deep.include({ old: [], "a%2Fb": [{ n: 2 }], "kept/1": [{ n: 2 }] });
      expect(second.copy).not.to.have.property("new");
    });

  it("omits the existing keys with start=now, and the values with values=false", async () => {
    await send("PUT", "kv/feed-now/old?w=3", 1);
    const after = await start("feed-now", "start=now");
    await send("PUT", "kv/feed-now/new", 2);
    expect((await catchUp("feed-now", after, "&values=false")).copy).to.deep.equal({ new: [undefined] });
  });

  it("wakes two consumers that wait with the same cursor, and returns an empty page when the time is up", async () => {
    const { after } = await catchUp("feed-wait", await start("feed-wait"));
    expect(await readPage(`feed-wait?after=${after}&wait_ms=1`)).to.deep.include({
      records: [],
      caughtUp: true,
    });
    const waiting = [1, 2].map(() => readPage(`feed-wait?after=${after}&wait_ms=60000`));
    await send("PUT", "kv/feed-wait/k", 1);
    for (const { records } of await Promise.all(waiting))
      expect(records.map(({ key }) => key)).to.deep.equal(["k"]);
  });

  it("gives a change to 100 requests of one user that wait on one node", async () => {
    const { after } = await catchUp("feed-many", await start("feed-many"));
    const target = `changes/feed-many?after=${after}&wait_ms=60000`;
    const waiting = Array.from({ length: 100 }, () => sendJson(nodes[0]!, "GET", target));
    await sendJson(nodes[0]!, "GET", `changes/feed-many?after=${after}&wait_ms=100`);
    await send("PUT", "kv/feed-many/k", 1);
    for (const { json } of await Promise.all(waiting))
      expect(json, JSON.stringify(json)).to.have.nested.property("records[0].key", "k");
  });

  it("refuses a bad request or cursor, and a cursor from before the feed was turned off", async () => {
    expect(await errorOf("feed-bad")).to.equal("409 changes_not_enabled");
    const [after, foreign] = [await start("feed-bad"), await start("feed-foreign")];
    const altered = after.slice(0, 9) + (after[9] === "A" ? "B" : "A") + after.slice(10);
    const cursors = [
      "",
      "x",
      "%20",
      after.slice(0, -4),
      `${after}AAAA`,
      altered,
      foreign,
      `${after}&start=now`,
    ];
    for (const query of [
      ...cursors.map((each) => `after=${each}`),
      "start=1",
      "limit=1001",
      "r=1",
      "wait_ms=60001",
    ])
      expect(await errorOf(`feed-bad?${query}`), query).to.equal("400 invalid_query");
    expect(await errorOf("feed-bad", "DELETE")).to.equal("405 method_not_allowed");

    await setChangeRetention(harness, 4, ["feed-bad", "none"]);
    expect(await errorOf(`feed-bad?after=${after}`)).to.equal("409 changes_not_enabled");
    await start("feed-bad");
    expect(await errorOf(`feed-bad?after=${after}`)).to.equal("410 cursor_expired");
  });
});
