import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { SIBLINGS_TYPE } from "../../../common/api/http.ts";
import { terminateNodes } from "../real/node-signals.ts";
import {
  errorResponse,
  noValue,
  oneValue,
  type RecordedRequest,
  ScriptedServer,
  written,
} from "./scripted-server.ts";
import { until } from "../until.ts";
import { reservePorts } from "../real/free-ports.ts";
import { expectCode, type LocalClusterHarness } from "../real/local-cluster-harness.ts";
import { type Addresses, type ClientCase, loadClientCases, type ClientRunner } from "./client-case.ts";

const CASE_TIMEOUT_MS = 20_000;
const UNRESPONSIVE_TIMEOUT_MS = 1_000;
/** Long enough for the first updates, so that the client has open connections to the node that is killed. */
const KILL_AFTER_MS = 100;

/**
 * Declares the tests of the features that the Node.js and Python clients share. `harness` runs at least three nodes.
 * The rules for retries, which hold for every client, are in test/contract.
 */
export function describeClientCases(harness: LocalClusterHarness, startRunner: () => ClientRunner): void {
  describe("client conformance cases", () => {
    const nodes = harness.nodes(3);
    let unresponsiveServer: ScriptedServer;
    let runner: ClientRunner;
    let addresses: Addresses;

    before(async () => {
      runner = startRunner();
      unresponsiveServer = await ScriptedServer.start(() => "no_response");
      addresses = {
        cluster: nodes.map(({ client }) => `http://${client}`),
        closed: [`http://127.0.0.1:${reservePorts([0])}`],
        silent: [unresponsiveServer.endpoint],
      };
    });

    after(() => {
      runner.close();
      return unresponsiveServer.stop();
    });

    it("an update keeps the default TTL of a Redis database, or replaces it with a later one", async () => {
      expectCode(await harness.cli(1, ["bucket", "set", "redis.14", "--ttl", "10m"]), 0);
      const key = runner.language;
      const steps = [
        { do: "putKey", key },
        { do: "get", key, as: "before" },
        { do: "replace", key, keeps: ["expires", "renewableUntil"] },
        { do: "replace", key, ttl: 3_000, lives: [3_000, null] },
      ] as const;
      const endpoints = addresses.cluster.slice(0, 1);
      await runner.run({ bucket: "redis.14", endpoints, timeoutMs: CASE_TIMEOUT_MS, steps });
    });

    it("a plain update starts over if the key has too many siblings", async () => {
      const missing = { siblings: [], context: "c", owners: { responded: 2, total: 3 } };
      const node = await ScriptedServer.start(({ method, headers }, count) => {
        if (method === "PUT")
          return count === 2 ? errorResponse(409, { code: "too_many_siblings" }) : written;
        return headers.accept === SIBLINGS_TYPE ? { status: 200, body: JSON.stringify(missing) } : noValue();
      });
      const steps = [{ do: "update", key: "k", items: 1, options: { atomic: false } }] as const;
      await runner
        .run({ bucket: "b", endpoints: [node.endpoint], timeoutMs: CASE_TIMEOUT_MS, steps })
        .finally(() => void node.stop());
      expect(node.requests.map(({ method }) => method)).to.deep.equal(["GET", "PUT", "GET", "PUT"]);
    });

    it("an update starts over after a failed condition, even of a retry, but not after an unknown outcome", async () => {
      const missing = { siblings: [], context: "c", owners: { responded: 2, total: 3 } };
      const node = await ScriptedServer.start(({ method, headers }, count) => {
        if (count === 2 || count === 5) return "hang_up";
        if (count === 3) return errorResponse(412, { code: "precondition_failed" }, { ETag: '"3"' });
        if (method === "PUT") return errorResponse(409, { code: "outcome_unknown", maybeApplied: true });
        const etag = { ETag: `"${count}"` };
        return headers.accept === SIBLINGS_TYPE
          ? { status: 200, headers: etag, body: JSON.stringify(missing) }
          : errorResponse(404, { code: "key_not_found" }, etag);
      });
      const steps = [
        {
          do: "update",
          key: "k",
          items: 1,
          fails: "outcome_unknown",
          maybeApplied: true,
        },
      ] as const;
      await runner
        .run({ bucket: "b", endpoints: [node.endpoint], timeoutMs: CASE_TIMEOUT_MS, steps })
        .finally(() => void node.stop());
      const puts = node.requests.filter(({ method }) => method === "PUT");
      const sentHeader = (name: string) => puts.map(({ headers }) => headers[name]);
      expect(sentHeader("if-match")).to.deep.equal(['"1"', '"1"', '"4"', '"4"']);
      const [id, sameId, newId] = sentHeader("x-dynamo-request-id");
      expect(id).to.equal(sameId).and.not.equal(newId);
      const [stamp, sameStamp] = sentHeader("x-dynamo-first-sent-ms");
      expect(stamp).to.be.a("string").and.equal(sameStamp);
    });

    it("watches that have used up their retries leave those of a write", async () => {
      const document = {
        siblings: [{ value: btoa("1"), contentType: "application/json" }],
        context: "c",
        owners: { responded: 2, total: 3 },
      };
      const node = await ScriptedServer.start(({ method, headers }) => {
        const fails = method === "GET" ? "if-none-match" in headers : !("x-dynamo-attempt" in headers);
        if (fails) return "hang_up";
        const body = headers.accept === SIBLINGS_TYPE ? JSON.stringify(document) : "1";
        return { status: 200, headers: { ETag: '"1"', "X-Dynamo-Context": "c" }, body };
      });
      const steps = [
        { do: "failWatches", key: "k", count: 70 },
        { do: "document", key: "k", call: ["increment", []], returns: 1 },
      ] as const;
      await runner
        .run({ bucket: "b", endpoints: [node.endpoint], timeoutMs: CASE_TIMEOUT_MS, steps })
        .finally(() => void node.stop());
    });

    it("an update applies the bucket's TTL to a new key, but not to a value without expiry", async () => {
      const { code } = await harness.cli(1, ["bucket", "set", "expiring", "--ttl", "10m"]);
      expect(code).to.equal(0);
      const steps = [
        { do: "replace", key: "new", expires: true },
        { do: "putBlind", key: "permanent", ttl: 0 },
        { do: "replace", key: "permanent", expires: false },
      ] as const;
      await runner.run({
        bucket: "expiring",
        endpoints: addresses.cluster.slice(0, 1),
        timeoutMs: CASE_TIMEOUT_MS,
        steps,
      });
    });

    it("an update cannot remove the bucket's maximum age, but keeps a lifetime from before it", async () => {
      const bucket = `aged-${runner.language}`;
      const target = { bucket, endpoints: addresses.cluster.slice(0, 1), timeoutMs: CASE_TIMEOUT_MS };
      await runner.run({ ...target, steps: [{ do: "putKey", key: "permanent" }] });
      expectCode(await harness.cli(1, ["bucket", "set", bucket, "--ttl", "10m", "--max-age", "1h"]), 0);
      const steps = [
        { do: "replace", key: "permanent", expires: false },
        { do: "putKey", key: "session" },
        { do: "replace", key: "session", ttl: 0, fails: "invalid_ttl" },
      ] as const;
      await runner.run({ ...target, steps });
    });

    it("a batch retries only the operations that a node has rejected for overload or for their stamp", async () => {
      const refused = { status: 409, error: { code: "stamp_refused", message: "planted" } };
      const overloaded = { status: 503, error: { code: "overloaded", message: "planted" } };
      const done = { status: 204, context: "written" };
      const read = { status: 200, siblings: [], context: "none" };
      const missing = { status: 404, error: { code: "key_not_found", message: "planted" } };
      const responses = [[done, overloaded], [refused], [done], [read, read, missing]];
      const node = await ScriptedServer.start((_, count) => ({
        status: 200,
        headers: { "X-Dynamo-Time-Ms": String(count * 10 ** 13) },
        body: JSON.stringify({ results: responses[count - 1] }),
      }));
      const steps = [{ do: "batch", key: "k", items: 2 }] as const;
      await runner
        .run({ bucket: "b", endpoints: [node.endpoint], timeoutMs: CASE_TIMEOUT_MS, steps })
        .finally(() => void node.stop());
      for (const { body } of node.requests.slice(1, 3))
        expect(body.toString())
          .to.include("k%2F1")
          .and.include(`${String(node.requests[0]!.headers["x-dynamo-request-id"])}.1`)
          .and.not.include("k%2F0");
      expect(Number(node.requests[2]!.headers["x-dynamo-first-sent-ms"])).to.be.at.least(2 * 10 ** 13);
    });

    it("every attempt of a range delete is a first one, with a new stamp", async () => {
      const refused = errorResponse(409, { code: "stamp_refused", maybeApplied: false });
      const responses = [
        // This is valid whether or not a client asks for a siblings document.
        oneValue('{"siblings":[],"context":"none"}'),
        "hang_up",
        { ...refused, headers: { "X-Dynamo-Time-Ms": String(10 ** 13) } },
        { status: 200, body: '{"deleted":2}' },
      ] as const;
      const node = await ScriptedServer.start((_, count) => responses[count - 1]!);
      const steps = [
        { do: "get", key: "k" },
        { do: "deleteRange", key: "k", range: { all: true }, count: 2 },
      ] as const;
      await runner
        .run({ bucket: "b", endpoints: [node.endpoint], timeoutMs: CASE_TIMEOUT_MS, steps })
        .finally(() => void node.stop());
      const deletes = node.requests.slice(1).map(({ headers }) => headers);
      expect(deletes.map((headers) => headers["x-dynamo-attempt"] ?? "1")).to.deep.equal(["1", "1", "1"]);
      expect(Number(deletes[2]!["x-dynamo-first-sent-ms"])).to.be.at.least(10 ** 13);
    });

    it("a put of a new document may have been applied even if its retry finds the key taken", async () => {
      const node = await ScriptedServer.start((_, count) =>
        count === 1 ? "hang_up" : errorResponse(412, { code: "precondition_failed" }),
      );
      const put = { do: "putKey", key: "k", value: { json: {} }, options: { ifNew: true } } as const;
      const steps = [{ ...put, fails: "precondition_failed", maybeApplied: true }] as const;
      await runner
        .run({ bucket: "b.doc", endpoints: [node.endpoint], timeoutMs: CASE_TIMEOUT_MS, steps })
        .finally(() => void node.stop());
    });

    for (const { name, suffix = "", at = "cluster", steps } of loadClientCases().filter(
      (each) => !isSlow(each),
    ))
      it(name, async () => {
        const timeoutMs = at === "silent" ? UNRESPONSIVE_TIMEOUT_MS : CASE_TIMEOUT_MS;
        await runner.run({ bucket: runner.language + suffix, endpoints: addresses[at], timeoutMs, steps });
      });
  });
}

/** Declares the conformance tests with slow and failing nodes. They leave the third node of `harness` down. */
export function describeClientFailover(harness: LocalClusterHarness, startRunner: () => ClientRunner): void {
  describe("client conformance cases with a slow node", () => {
    const healthy = `http://${harness.nodes(1)[0]!.client}`;
    let runner: ClientRunner;

    before(async () => {
      runner = startRunner();
      expectCode(await harness.up(), 0);
    });
    after(() => runner.close());

    async function forward({ method, target, headers, body }: RecordedRequest) {
      const init = { method, headers: headers as Record<string, string>, ...(body.length > 0 && { body }) };
      const response = await fetch(healthy + target, init);
      const { status } = response;
      return {
        status,
        headers: Object.fromEntries(response.headers),
        body: Buffer.from(await response.arrayBuffer()),
      };
    }
    const runAt = (endpoints: string[], ...steps: ClientCase["steps"]) =>
      runner.run({ bucket: runner.language, endpoints, timeoutMs: CASE_TIMEOUT_MS, steps });
    const urlOf = (key: string): string => `${healthy}/v1/kv/${runner.language}/${key}`;

    it("workers that want a lease again and again take turns", () =>
      runAt(
        harness.nodes(3).map(({ client }) => `http://${client}`),
        { do: "takeTurns", key: "shared", count: 40 },
      ));

    it("a lease takes one put, and its waiters send nothing more until it is free", async () => {
      const proxy = await ScriptedServer.start(forward);
      const methods = (): string[] => proxy.requests.map(({ method }) => method);
      try {
        await runAt([proxy.endpoint], { do: "lease", key: "awaited", as: "first" });
        expect(methods()).to.deep.equal(["PUT"]);
        const waiters = runAt([proxy.endpoint], { do: "takeTurns", key: "awaited", count: 1 });
        await until(() => methods().filter((method) => method === "GET").length >= 8);
        await pause(1_000);
        const sent = methods();
        await fetch(urlOf("awaited"), { method: "DELETE", headers: { "If-Match": "*" } });
        await waiters;
        expect(sent.filter((method) => method === "PUT")).to.have.length(5);
        expect(sent.length).to.be.at.most(17);
      } finally {
        await proxy.stop();
      }
    });

    it("the waiters for a lease outlast a long poll that fails", async () => {
      const proxy = await ScriptedServer.start((request) =>
        /wait_ms=\d{4}/.test(request.target) ? "hang_up" : forward(request),
      );
      await runAt([proxy.endpoint], { do: "takeTurns", key: "cut", count: 1 }).finally(
        () => void proxy.stop(),
      );
    });

    for (const value of ["abort", "close"])
      for (const fate of ["applied", "delayed"])
        it(`an acquisition of a lease leaves no claim after ${value}, if its put was ${fate}`, async () => {
          const key = `${value}-${fate}`;
          let first: RecordedRequest | undefined;
          const proxy = await ScriptedServer.start(async (request) => {
            if (request.method !== "PUT" || first !== undefined) return forward(request);
            first = request;
            if (fate === "applied") await forward(request);
            await fetch(urlOf(`${key} sent`), { method: "PUT", body: "yes" });
            return new Promise<never>(() => {});
          });
          await runAt([proxy.endpoint], { do: "abortLease", key, value }).finally(() => void proxy.stop());
          await forward(first!);
          expect((await fetch(urlOf(`${key}?consistent=true`))).status).to.equal(404);
        });

    it("a lease is neither handed out nor kept if a proxy removes its token", async () => {
      const proxy = await ScriptedServer.start(async (request) => {
        const response = await forward(request);
        delete response.headers["x-dynamo-fencing-token"];
        return response;
      });
      await runAt(
        [proxy.endpoint],
        { do: "lease", key: "stripped", fails: "invalid_response" },
        { do: "get", key: "stripped", shows: [] },
      ).finally(() => void proxy.stop());
    });

    it("a lease is not handed out if its grant arrives after its TTL", async () => {
      const proxy = await ScriptedServer.start(async (request) =>
        pause(request.method === "PUT" ? 3_000 : 0, await forward(request)),
      );
      const steps = [{ do: "lease", key: "late", ttl: 3, fails: "lease_lost" }] as const;
      await runner
        .run({ bucket: runner.language, endpoints: [proxy.endpoint], timeoutMs: CASE_TIMEOUT_MS, steps })
        .finally(() => void proxy.stop());
    });

    const gets = (count: number) =>
      Array.from({ length: count }, () => ({ do: "get", key: "unset" }) as const);
    /** So long that the test would time out before an attempt does. */
    const endless = { bucket: "b", timeoutMs: 3_600_000 };

    it("one call finds a frozen node, and the others avoid it until it responds again", async () => {
      const node = await ScriptedServer.start(() => (node.answersProbes ? "hang_up" : "no_response"));
      node.answersProbes = false;
      // A client would stay with a healthy endpoint that has a stream, and might never meet the frozen one.
      const other = await ScriptedServer.start(forward);
      other.streams.answer = () => ({ status: 404 });
      const job = { ...endless, endpoints: [node.endpoint, other.endpoint] };
      try {
        await runner.run({ ...job, steps: [...gets(4), { do: "sleep", ttl: 1 }, ...gets(4)] });
        expect(node.requests).to.have.length(1);
        node.answersProbes = true;
        while (node.requests.length === 1) await runner.run({ ...job, steps: gets(1) });
      } finally {
        await Promise.all([node.stop(), other.stop()]);
      }
    });

    it("the probes of a slow node keep their connection", async () => {
      let isOver = false;
      const startSlowNode = async (): Promise<ScriptedServer> => {
        const probes = new Map<number, number>();
        const node = await ScriptedServer.start(async ({ headers }) => {
          // A stall of this process can make the node look frozen, and the second attempt sends no probes.
          if (!("x-dynamo-attempt" in headers))
            await until("three probes share a connection", () => isOver || Math.max(...probes.values()) >= 3);
          isOver = true;
          return written;
        });
        node.onProbe = (port) => {
          probes.set(port, (probes.get(port) ?? 0) + 1);
          return pause(150);
        };
        return node;
      };
      const servers = [await startSlowNode(), await startSlowNode()];
      const endpoints = servers.map(({ endpoint }) => endpoint);
      await runner
        .run({ ...endless, endpoints, steps: [{ do: "putKey", key: "k" }] })
        .finally(() => servers.forEach((server) => void server.stop()));
    });

    it("a slow request is not repeated, whether its node answers probes or no node does", async () => {
      for (const answersProbes of [true, false]) {
        const servers = await Promise.all(
          [1, 2].map(() => ScriptedServer.start(() => pause(1_600, written))),
        );
        for (const server of servers) server.answersProbes = answersProbes;
        const endpoints = servers.map(({ endpoint }) => endpoint);
        await runner
          .run({ ...endless, endpoints, steps: [{ do: "putKey", key: "k" }] })
          .finally(() => servers.forEach((server) => void server.stop()));
        expect(servers.flatMap(({ requests }) => requests)).to.have.length(1);
      }
    });
  });

  describe("client conformance cases that sleep or kill a node", () => {
    const nodes = harness.nodes(3);
    const endpoints = nodes.map(({ client }) => `http://${client}`);
    for (const { name, steps, killsANode } of loadClientCases().filter(isSlow))
      it(name, async () => {
        expectCode(await harness.up(), 0);
        const runner = startRunner();
        const run = { bucket: runner.language, endpoints, timeoutMs: CASE_TIMEOUT_MS };
        try {
          // A runner in another process must have started before the pause begins.
          await runner.run({ ...run, steps: [] });
          await Promise.all([
            runner.run({ ...run, steps }),
            pause(KILL_AFTER_MS).then(() => killsANode && terminateNodes(nodes.slice(2), "SIGKILL")),
          ]);
        } finally {
          runner.close();
        }
      });
  });
}

function isSlow({ killsANode, steps }: ClientCase): boolean {
  return killsANode ?? steps.some((step) => step.do === "sleep");
}
