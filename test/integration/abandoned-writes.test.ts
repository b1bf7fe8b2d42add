import { once } from "node:events";
import { connect } from "node:net";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { ENV } from "../../common/api/deployment.ts";
import { signalNodes } from "../support/real/node-signals.ts";
import { request } from "../support/api/raw-http.ts";
import { encodeCommand } from "../support/api/redis-harness.ts";
import { openClientAt } from "../support/clients/stream-spy.ts";
import { eventually } from "../support/until.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

/** During one pause of a node, each case gives up a write there, and writes something newer through the others. */
describe("cluster: a node that was paused", () => {
  const harness = new LocalClusterHarness({ [ENV.timeoutScale]: "3" });
  const nodes = harness.nodes(3);
  const paused = nodes[2]!;
  const endpoints = nodes.map(({ client }) => `http://${client}`);
  const clients: DynamoClient[] = [];
  const open = (urls: string[], stream = true): DynamoClient => {
    clients.push(new DynamoClient({ endpoints: urls, stream, timeoutMs: 60_000 }));
    return clients.at(-1)!;
  };
  const healthy = open(endpoints.slice(0, 2));
  const waiting = open(endpoints.slice(2));
  /** Each has one client whose stream leads to the paused node, and one whose plain requests take turns. */
  let ranges: DynamoClient[];
  let updates: DynamoClient[];
  /** Three for each of those clients. */
  const KEYS = ["a", "b", "c", "d", "e", "f"];
  const BUCKETS = ["plain", "plain.lww", "plain.doc"];
  const closes: Promise<unknown>[] = [];
  const read = async (bucket: string, key: string) =>
    (await healthy.get<unknown>(bucket, key, { r: 3 })).value;

  /** The node sees the same as after a full close, and the test learns when it has dealt with the request. */
  async function abandon(address: string, data: string | Buffer): Promise<void> {
    const socket = connect(Number(address.split(":")[1]), "127.0.0.1").resume();
    closes.push(once(socket, "close"));
    await once(socket.end(data), "finish");
  }

  const cases: Record<string, () => Promise<() => Promise<void>>> = {
    "does not run a range delete again after it has returned": async () => {
      await Promise.all(KEYS.map((key, i) => ranges[i % 2]!.items("mail", key).deleteRange({ all: true })));
      await Promise.all(KEYS.map((key) => healthy.items("mail", key).put("item", 2)));
      return async () => {
        for (const key of KEYS)
          expect((await healthy.items("mail", key).get("item", { r: 3 })).value).to.equal(2);
      };
    },
    "does not run a batch of deletes, as `bucket clear` sends it": async () => {
      const body = JSON.stringify({
        operations: KEYS.map((key) => ({ op: "delete", bucket: "prices.lww", key })),
      });
      await abandon(paused.client, request("POST", "/v1/batch", [], body));
      await Promise.all(KEYS.map((key) => healthy.put("prices.lww", key, 2)));
      return async () => {
        for (const key of KEYS) expect(await read("prices.lww", key)).to.equal(2);
      };
    },
    "does not undo a logout with a SET": async () => {
      await abandon(paused.redis, encodeCommand(["SET", "late", "in", "EX", "600"]));
      await healthy.put("redis.0", "late", "in");
      await healthy.delete("redis.0", "late");
      return async () => void expect(await read("redis.0", "late")).to.equal(undefined);
    },
    "does not replace a later value with a put or a delete": async () => {
      const writes = BUCKETS.flatMap((bucket) => ["PUT", "DELETE"].map((method) => ({ bucket, method })));
      const headers = [
        "Content-Type: application/json",
        "X-Dynamo-Request-Id: late",
        `X-Dynamo-First-Sent-Ms: ${Date.now()}`,
      ];
      for (const { bucket, method } of writes)
        await abandon(
          paused.client,
          // With a shorter timeout, the node would refuse it for its age, whatever has become of its connection.
          request(
            method,
            `/v1/kv/${bucket}/${method}?timeout_ms=45000`,
            headers,
            method === "PUT" ? "1" : undefined,
          ),
        );
      await Promise.all(writes.map(({ bucket, method }) => healthy.put(bucket, method, 2, { pr: 2, pw: 2 })));
      return async () => {
        for (const { bucket, method } of writes)
          expect(await read(bucket, method), `${method} ${bucket}`).to.equal(2);
      };
    },
    "does not apply an update after its 404": async () => {
      const debit = (key: string) =>
        updates[KEYS.indexOf(key) % 2]!.document("credit.doc", key).increment("credit", -30, {
          ifExists: true,
        });
      for (const error of await Promise.all(KEYS.map((key) => debit(key).catch((thrown: unknown) => thrown))))
        expect(error).to.include({ code: "key_not_found" });
      await Promise.all(KEYS.map((key) => healthy.put("credit.doc", key, { credit: 100 })));
      return async () => {
        for (const key of KEYS) expect(await read("credit.doc", key)).to.deep.equal({ credit: 100 });
      };
    },
    "does not keep a new client from learning the time and writing": async () => {
      // A client on streams sends its first eight calls to one endpoint, and the next ones to another.
      const keys = [...KEYS, ...Array.from({ length: 18 }, (_, i) => String(i))];
      const fresh = [open(endpoints), open(endpoints, false)];
      await Promise.all(fresh.flatMap((client) => keys.map((key) => client.put("new.lww", key, 2))));
      return async () => void expect(await read("new.lww", "a")).to.equal(2);
    },
  };
  let checks: (() => Promise<void>)[];

  before(async () => {
    expectCode(await harness.up(), 0);
    const openPair = async (): Promise<DynamoClient[]> => {
      clients.push(await openClientAt(endpoints[2]!, { endpoints, timeoutMs: 60_000 }));
      return [clients.at(-1)!, open(endpoints, false)];
    };
    [ranges, updates] = [await openPair(), await openPair()];
    // A client that does not know the time yet would not get as far as sending its write.
    for (const client of clients) await client.put("plain", "first", 1);
    await signalNodes([paused], "SIGSTOP");
    const served = waiting.put("plain", "waiting", 2);
    try {
      [checks] = await Promise.all([Promise.all(Object.values(cases).map((run) => run())), pause(500)]);
    } finally {
      await signalNodes([paused], "SIGCONT");
    }
    await Promise.all([served, ...closes]);
    await eventually(() => read("plain", "first"));
  });

  after(async () => {
    for (const client of clients) client.close();
    await harness.remove();
  });

  for (const [i, name] of Object.keys(cases).entries()) it(name, () => checks[i]!());

  it("serves a client that has waited", async () => {
    expect(await read("plain", "waiting")).to.equal(2);
  });
});
