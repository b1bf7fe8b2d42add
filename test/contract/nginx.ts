import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { type Command, Driver, DRIVERS, WITH_STREAMS } from "../support/clients/driver.ts";
import { reservePorts } from "../support/real/free-ports.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { signalNodes } from "../support/real/node-signals.ts";
import { readBlocks } from "../support/shell-blocks.ts";
import { eventually, until } from "../support/until.ts";

/** Declares the tests of streams on real nodes, directly and behind the nginx of the docs, for those languages that have them. */
export function describeNginx(languages: readonly (keyof typeof DRIVERS)[]): void {
  const streaming = languages.filter((language) => WITH_STREAMS.includes(DRIVERS[language]));
  if (streaming.length === 0) return;

  describe("streams to a real node, directly and behind nginx", () => {
    const harness = new LocalClusterHarness();
    const [target, ...others] = harness.nodes(3);
    const proxies = [true, false].map((upgrades) => {
      const port = reservePorts([0]);
      const name = `nginx ${upgrades ? "with" : "without"} its Upgrade lines`;
      const log = path.join(harness.directory, `nginx-${port}.log`);
      return { name, upgrades, port, log, endpoint: `http://127.0.0.1:${port}/kv` };
    });
    const processes: ChildProcess[] = [];
    const drivers = new Map<string, Driver>();
    const healthy = new DynamoClient({ endpoints: others.map(({ client }) => client), timeoutMs: 60_000 });

    async function startNginx({ upgrades, port, log, endpoint }: (typeof proxies)[number]): Promise<void> {
      const documented = readBlocks("docs/security.md#run-behind-a-proxy", "nginx")[0]!;
      const settings = (
        upgrades ? documented : documented.replaceAll(/^.*proxy_set_header .*upgrade.*\n/gim, "")
      )
        .replaceAll(/127\.0\.0\.1:808[123]/g, target!.client)
        .replace("127.0.0.1:8080", `127.0.0.1:${port}`)
        .replace(/^worker_rlimit_nofile.*\n/m, "")
        .replace(/worker_connections \d+/, "worker_connections 512")
        .replace("http {", `http { access_log ${log};`);
      writeFileSync(`${log}.conf`, settings);
      const args = ["-g", `daemon off; pid ${log}.pid;`, "-e", "stderr", "-c", `${log}.conf`];
      processes.push(spawn("nginx", args, { stdio: ["ignore", "ignore", "inherit"] }));
      await eventually(async () => (await fetch(`${endpoint}/v1/time`)).ok);
    }

    function connect(language: string, endpoint: string, name: string) {
      const client = { client: `${name} ${endpoint}`, endpoints: [endpoint], timeoutMs: 60_000, bucket: "b" };
      const run = (call: Omit<Command, "client" | "endpoints">) =>
        drivers.get(language)!.run({ ...client, ...call });
      const ok: typeof run = async (call) => {
        const reply = await run(call);
        expect(reply.error, `${language}: ${reply.error?.message}`).to.equal(undefined);
        return reply;
      };
      return { run, ok };
    }

    before(async () => {
      for (const language of streaming) drivers.set(language, new Driver(DRIVERS[language]));
      expectCode(await harness.up("--nodes", "3"), 0);
      await Promise.all(proxies.map((proxy) => startNginx(proxy)));
    });
    after(async () => {
      healthy.close();
      for (const driver of drivers.values()) driver.close();
      await Promise.all(processes.map(async (each) => each.kill() && (await once(each, "exit"))));
      await harness.remove();
    });

    for (const { name, upgrades, log, endpoint } of proxies)
      for (const language of streaming)
        it(`${name} serves calls ${upgrades ? "on a stream" : "as plain requests"}: ${language}`, async () => {
          writeFileSync(log, "");
          const { ok } = connect(language, endpoint, "calls");
          const [key, long] = [`${language}-${upgrades}`, "é".repeat(100_000)];
          await ok({ call: "put", key, value: "first" });
          await ok({ call: "put", key, value: "second", context: "none" });
          expect((await ok({ call: "get", key })).values).to.have.members(["first", "second"]);
          await ok({ call: "burst", key, times: 200 });
          await ok({ call: "increment", bucket: "b.doc", key, value: "n" });
          await ok({ call: "put", key: `long-${key}`, value: long });
          expect((await ok({ call: "get", key: `long-${key}` })).values).to.deep.equal([long]);
          await ok({ call: "delete", key });
          expect((await ok({ call: "get", key })).values).to.deep.equal([]);
          await ok({ call: "close" });

          // nginx logs a stream when it has ended.
          const logged = (text: string): boolean => readFileSync(log, "utf8").includes(text);
          await until("the upgrade is logged", () => logged("/kv/v1/stream"));
          expect(logged('/kv/v1/stream HTTP/1.1" 101'), "a stream").to.equal(upgrades);
          expect(logged(`"PUT /kv/v1/kv/b/${key}?`), "a plain put").to.equal(!upgrades);
        });

    it("a write that was abandoned at a frozen node does not replace a later one", async () => {
      const routes = [{ name: "directly", endpoint: `http://${target!.client}` }, ...proxies];
      const clients = streaming.flatMap((language) =>
        routes.map(({ name, endpoint }) => ({
          ...connect(language, endpoint, "frozen"),
          writes: ["b", "b.lww"].flatMap((bucket) =>
            (["put", "delete"] as const).map((call) => ({
              call,
              bucket,
              key: `${language}, ${name}: ${call}`,
            })),
          ),
        })),
      );
      // A client that does not know the time yet would not get as far as sending its write.
      for (const { ok } of clients) await ok({ call: "put", key: "first", value: "v" });
      const writes = clients.flatMap((client) => client.writes);
      await signalNodes([target!], "SIGSTOP");
      try {
        // With their long timeout, the node would not refuse these for their age.
        const replies = clients.flatMap(({ run, writes: own }) =>
          own.map((write) => run({ ...write, value: "abandoned", cancelable: true })),
        );
        await sleep(1_000);
        await Promise.all(clients.map(({ run }) => run({ call: "cancel" })));
        for (const [i, { error }] of (await Promise.all(replies)).entries())
          expect(error, writes[i]!.key).to.include({ code: "aborted", maybeApplied: true });
        await Promise.all(writes.map(({ bucket, key }) => healthy.put(bucket, key, "later")));
      } finally {
        await signalNodes([target!], "SIGCONT");
      }
      // These wait behind whatever the node has found on its old connections.
      for (const { ok } of clients) await ok({ call: "put", key: "last", value: "v" });
      await sleep(500);
      const replaced = [];
      for (const { bucket, key } of writes) {
        const { siblings } = await eventually(() => healthy.get(bucket, key, { r: 3 }));
        if (siblings.map(({ value }) => value).join() !== "later") replaced.push(`${bucket}/${key}`);
      }
      expect(replaced).to.deep.equal([]);
    });
  });
}
