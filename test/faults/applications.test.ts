import "./harness/default-timeouts.ts";
import { randomInt } from "node:crypto";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { chromium } from "playwright-core";
import { EXIT } from "../../cli/io.ts";
import { DynamoClient, DynamoError } from "../../client/client.ts";
import { cli } from "../support/clients/run-cli.ts";
import { eventually, until, WAIT_TIMEOUT_MS } from "../support/until.ts";
import {
  type Action,
  bucketClearCaller,
  type Caller,
  CARTS,
  cliCaller,
  DOCUMENTS,
  ITEMS,
  LWW,
  nodeCaller,
  pythonCaller,
  redisCaller,
} from "./harness/applications/callers.ts";
import { type Call, checkCalls, DELIVERY_MS } from "./harness/applications/checker.ts";
import { losePackets } from "../support/real/client-packets.ts";
import { waitForConvergence } from "../support/real/convergence.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { between } from "../support/real/packet-filter.ts";

/** In each bucket and round. There are few, so that calls collide. */
const KEYS = 3;
const MAX_THINK_MS = 150;
const QUICK_REPAIR = { DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "2000" };

describe("faults: random calls of the clients, ioredis and the CLI on three nodes", function () {
  this.timeout(600_000);
  const cluster = new FaultCluster({ members: 3, unjoined: 0, tls: true });
  const { nodes } = cluster;
  const history: Record<string, (Call & { error?: string })[]> = {};
  const interruptionsMs: number[] = [];
  let callers: Caller[] = [];
  /** The failed calls of those who have only this node must have no effect. */
  let unusable: FaultNode | undefined;
  let round = 0;
  let judgedRounds = 0;
  let judgedKeys = 0;
  let tokens = 0;
  let keepFiles = false;
  const randomKey = (): string => `${round}-${randomInt(KEYS)}`;

  before(async () => {
    await cluster.bootstrap(QUICK_REPAIR);
    callers = [undefined, cluster.caFile].flatMap((caFile) => [
      ...[nodeCaller, pythonCaller, cliCaller].map((create) => create(nodes, caFile)),
      ...nodes.flatMap((node) => [nodeCaller([node], caFile), redisCaller(node, caFile)]),
    ]);
  });
  afterEach(function () {
    keepFiles ||= this.currentTest!.state !== "passed";
  });
  after(async () => {
    for (const caller of callers) caller.close?.();
    writeFileSync(path.join(cluster.directory, "history.json"), JSON.stringify({ interruptionsMs, history }));
    await cluster.remove({ keepFiles });
  });

  /** Records a call, and resolves with whether it has succeeded or found siblings. */
  async function call(caller: Caller, [bucket, effect, run]: Action, key: string): Promise<boolean> {
    const started = {
      name: `${caller.name} ${effect}`,
      effect,
      token: `t${tokens++}`,
      startMs: performance.now(),
    };
    const result = await run(bucket, key, started.token).then(
      (value) => ({ outcome: "ok" as const, seen: effect === "read" ? tokensOf(value) : [] }),
      (error: unknown) => ({ outcome: outcomeOf(error, caller), seen: [], error: String(error) }),
    );
    (history[`${bucket}/${key}`] ??= []).push({ ...started, ...result, endMs: performance.now() });
    return result.outcome === "ok" || result.outcome === "siblings";
  }

  function outcomeOf(error: unknown, { onlyNode }: Caller): Call["outcome"] {
    if (!(error instanceof DynamoError)) throw error;
    if (error.code === "siblings_unresolved") return "siblings";
    if (!error.maybeApplied) return "not applied";
    return unusable !== undefined && onlyNode === unusable ? "abandoned" : "maybe applied";
  }

  /** Makes random calls until `event` is over, and resolves when all have returned. */
  async function callDuring(event: Promise<unknown>, active: readonly Caller[]): Promise<void> {
    const over = new AbortController();
    const loops = active.map(async (caller) => {
      while (!over.signal.aborted) {
        await call(caller, caller.actions[randomInt(caller.actions.length)]!, randomKey());
        await sleep(randomInt(MAX_THINK_MS));
      }
    });
    await Promise.all([event.finally(() => over.abort()), ...loops]);
  }

  /** The node has started none of the requests that it finds when it resumes, and all their callers have left. */
  async function pauseBetweenCalls(node: FaultNode, active: readonly Caller[]): Promise<void> {
    await callDuring(sleep(1_500), callers);
    (unusable = node).signal("SIGSTOP");
    await sleep(DELIVERY_MS);
    // One call of each caller would leave too few requests in the node's sockets.
    const stuck = active
      .filter(({ onlyNode }) => onlyNode === node)
      .flatMap((caller) =>
        caller.actions.filter(() => randomInt(2) === 0).map((action) => call(caller, action, randomKey())),
      );
    await Promise.all([callDuring(sleep(1_800), active), ...stuck]);
    await sleep(DELIVERY_MS);
    node.signal("SIGCONT");
    unusable = undefined;
  }

  async function interrupt(node: FaultNode, signal: "SIGSTOP" | "SIGKILL" | "SIGTERM"): Promise<void> {
    await sleep(700);
    if (signal !== "SIGTERM") interruptionsMs.push(performance.now());
    if (signal === "SIGSTOP") {
      node.signal(signal);
      await sleep(1_500);
      interruptionsMs.push(performance.now());
      node.signal("SIGCONT");
    } else {
      await node.terminate(signal);
      await node.start();
    }
    await sleep(700);
  }

  it("no caller sees siblings without a context, or a write that is late, lost, repeated or resurrected", async () => {
    // Every action must work at all, since the checker accepts any error.
    await Promise.all(
      callers.map(async (caller, i) => {
        for (const action of caller.actions) await succeed(caller, action, `own-${i}`);
      }),
    );
    const clearer = bucketClearCaller(cluster);
    await succeed(clearer, clearer.actions[0]!, "own-0");

    // Each round has its own keys, so that no later write covers up what a node does on its return.
    for (const [i, signal] of (["SIGSTOP", "SIGKILL", "SIGTERM"] as const).entries()) {
      // The pause lasts until the last caller gives up: two seconds for ioredis, and five for a client with one endpoint.
      const impatient = callers.filter(({ name, onlyNode }) => name === "ioredis" || onlyNode !== nodes[i]);
      await pauseBetweenCalls(nodes[i]!, i === 1 ? impatient : callers);
      round += 1;
      await callDuring(interrupt(nodes[randomInt(nodes.length)]!, signal), [...callers, clearer]);
      round += 1;
    }

    await judge();
  });

  /** Every call of those who have only this node, at once. */
  function callAllAt(node: FaultNode, active: readonly Caller[]): Promise<unknown> {
    const bound = active.filter(({ onlyNode }) => onlyNode === node);
    return Promise.all(
      bound.flatMap((caller) => caller.actions.map((action) => call(caller, action, randomKey()))),
    );
  }

  it("nor after packets between the clients and a node were lost", async () => {
    const node = nodes[randomInt(nodes.length)]!;
    // ioredis does not reset its connections.
    const active = callers.filter(({ name }) => name !== "ioredis");
    // Only an open connection accepts a request.
    await callDuring(callAllAt(node, active), active);
    await losePackets(node, async () => {
      unusable = node;
      await Promise.all([callDuring(sleep(1_800), active), callAllAt(node, active)]);
      unusable = undefined;
    });
    round += 1;
    await judge();
  });

  it("nor after a node was cut off from the others", async () => {
    const node = nodes[randomInt(nodes.length)]!;
    await callDuring(sleep(1_500), callers);
    await partition(cluster, [node], async () => {
      unusable = node;
      await Promise.all([callDuring(sleep(1_800), callers), callAllAt(node, callers)]);
      unusable = undefined;
    });
    round += 1;
    await judge();
  });

  /** Every caller reads the keys of the rounds since the last verdict, and their histories are checked. */
  async function judge(): Promise<void> {
    const keys: string[] = [];
    for (; judgedRounds < round; judgedRounds++)
      for (let i = 0; i < KEYS; i++) keys.push(`${judgedRounds}-${i}`);
    await Promise.all(
      callers.map(async (caller) => {
        for (const action of caller.actions.filter(([, effect]) => effect === "read"))
          for (const key of keys) await succeed(caller, action, key);
      }),
    );
    const histories = Object.entries(history).slice(judgedKeys);
    judgedKeys += histories.length;
    const violations = histories.flatMap(([key, calls]) => {
      const byKind = new Map(checkCalls(calls, interruptionsMs).map((text) => [text.split(":")[0], text]));
      return [...byKind.values()].map((text) => `${key} ${text}`);
    });
    const counts: Record<string, number> = {};
    for (const { outcome } of histories.flatMap(([, calls]) => calls))
      counts[outcome] = (counts[outcome] ?? 0) + 1;
    console.log(`      calls: ${JSON.stringify(counts)}`);
    expect(violations, `logs and history.json are in ${cluster.directory}`).to.deep.equal([]);
  }

  async function succeed(caller: Caller, action: Action, key: string): Promise<void> {
    const description = `${caller.name} can ${action[1]} ${action[0]}/${key} (see ${cluster.directory})`;
    await eventually(description, () => call(caller, action, key), { timeoutMs: 30_000, pollMs: 200 });
  }
});

describe("faults: calls of the clients and the CLI on two of five nodes, cut off from all owners of their keys", () => {
  const cluster = new FaultCluster({ members: 5, unjoined: 0, partitions: 16, tls: true });
  let side: FaultNode[];
  let client: DynamoClient;
  let callers: Caller[] = [];
  let keys = 0;

  before(async () => {
    await cluster.bootstrap(QUICK_REPAIR);
    const owners = await cluster.ownersOf(CARTS, "any");
    side = cluster.nodes.filter((node) => !owners.includes(node));
    client = new DynamoClient({ endpoints: side.map((node) => node.url("http")) });
    callers = [nodeCaller, pythonCaller, cliCaller].map((create) => create(side, cluster.caFile));
  });
  after(async () => {
    for (const each of [client, ...callers]) each?.close?.();
    await cluster.remove();
  });

  /** Stores the token "old" under a new key that has no owner on this side. */
  async function createKey(bucket: string): Promise<string> {
    const key = `key-${keys++}`;
    if ((await cluster.ownersOf(bucket, key)).some((node) => side.includes(node))) return createKey(bucket);
    const value = bucket === DOCUMENTS ? { old: 1 } : ["old"];
    await eventually(() =>
      bucket === ITEMS ? client.items(bucket, key).put("old", "old") : client.put(bucket, key, value),
    );
    return key;
  }

  it("no caller takes a key for missing, and writes that need no read succeed", async () => {
    const calls: { caller: Caller; action: Action; key: string; result?: string }[] = [];
    for (const caller of callers)
      for (const action of caller.actions) calls.push({ caller, action, key: await createKey(action[0]) });
    await waitForConvergence(cluster, WAIT_TIMEOUT_MS);
    await partition(cluster, side, () =>
      Promise.all(
        calls.map(async (call) => {
          const [bucket, , run] = call.action;
          call.result = await run(bucket, call.key, "new").then(
            () => "ok",
            ({ code }: DynamoError) => code,
          );
        }),
      ),
    );
    const violations = [];
    for (const { caller, action, key, result } of calls) {
      const [bucket, effect] = action;
      const [, , read] = callers[0]!.actions.find((each) => each[0] === bucket && each[1] === "read")!;
      const found = tokensOf(await read(bucket, key, ""))
        .toSorted()
        .join();
      const written = { put: "new", append: "new,old", delete: "", clear: "", read: "old", renew: "old" }[
        effect
      ];
      const mustSucceed =
        effect === "put" ||
        (bucket === CARTS && effect === "append") ||
        (bucket === LWW && effect === "delete");
      const name = `${caller.name} ${effect} ${bucket}/${key} (${result})`;
      if (result === "key_not_found" || (result === "ok" && effect === "read"))
        violations.push(`false miss: ${name}`);
      if (mustSucceed && result !== "ok") violations.push(`refused: ${name}`);
      if (found !== (result === "ok" ? written : "old")) violations.push(`wrong: ${name} left [${found}]`);
    }
    expect(violations).to.deep.equal([]);
  });

  it("a watch keeps trying, an update overwrites nothing, and only pr=0 reports a miss", async () => {
    const [cart, profile, deleted, counts] = [
      await createKey(CARTS),
      await createKey(LWW),
      await createKey(LWW),
      await createKey(DOCUMENTS),
    ];
    await waitForConvergence(cluster, WAIT_TIMEOUT_MS);
    const codeOf = ({ code }: { code: unknown }): unknown => code;
    const run = (...args: string[]) => cli([...args, "--endpoint", side[0]!.url("http")]).then(codeOf);
    const update = (bucket: string, key: string, merge?: (lists: string[][]) => string[]) =>
      client.update(bucket, key, () => ["new"], { atomic: false, merge }).then(() => "ok", codeOf);
    let onError!: (error: DynamoError) => void;
    const failure = new Promise<DynamoError>((resolve) => (onError = resolve));
    const watch = client.watch(CARTS, cart, { onError });
    await watch.next();
    const change = watch.next().then(({ value }): unknown => value?.value);
    await partition(cluster, side, async () => {
      const results = await Promise.all([
        Promise.race([change, failure.then(codeOf)]),
        update(CARTS, cart),
        update(LWW, profile, (lists) => lists.flat()),
      ]);
      expect(results).to.deep.equal(results.map(() => "quorum_unreachable"));
      expect(await run("get", CARTS, cart, "--pr", "0")).to.equal(EXIT.notFound);
      expect(await run("delete", LWW, deleted)).to.equal(EXIT.ok);
      expect(await run("doc", "increment", DOCUMENTS, counts, "new")).to.equal(EXIT.ok);
    });
    await client.put(CARTS, cart, ["healed"]);
    expect(await change).to.deep.equal(["healed"]);
  });

  it("the console reports no miss, and writes a value that becomes a sibling", async () => {
    const key = await createKey(CARTS);
    const { out: url } = await cli([
      "console",
      "--admin",
      `http://${side[0]!.admin}`,
      "--secret-file",
      cluster.secretFile,
    ]);
    const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-sandbox"] });
    try {
      const page = await browser.newPage();
      page.setDefaultTimeout(WAIT_TIMEOUT_MS);
      await page.goto(url.trim());
      await page.getByRole("link", { name: "Data" }).click();
      await page.getByLabel("Bucket").fill(CARTS);
      await page.getByLabel("Key or prefix").fill(key);
      await waitForConvergence(cluster, WAIT_TIMEOUT_MS);
      await partition(cluster, side, async () => {
        await page.getByRole("button", { name: "Open key" }).click();
        await page.getByText("Write a value").click();
        expect(await page.getByText("currently has no value").count()).to.equal(0);
        await page.getByLabel("New value").fill('["new"]');
        await page.getByRole("button", { name: "Write" }).click();
        await page.getByText("Edit value").waitFor();
      });
    } finally {
      await browser.close();
    }
    expect((await client.get(CARTS, key)).siblings).to.have.length(2);
  });
});

/** Runs `action` once all nodes have noticed that `side` is cut off. Then heals, and waits until the replicas agree. */
async function partition(
  cluster: FaultCluster,
  side: readonly FaultNode[],
  action: () => Promise<unknown>,
): Promise<void> {
  const rest = cluster.nodes.filter((node) => !side.includes(node));
  const noticed = async (nodes: readonly FaultNode[], down: number): Promise<void> => {
    for (const node of nodes) await until(async () => (await cluster.status(node)).peers.down === down);
  };
  const hostsOf = (nodes: readonly FaultNode[]): string[] => nodes.map(({ host }) => host);
  await cluster.network.cut(between(hostsOf(side), hostsOf(rest)), "drop");
  try {
    await Promise.all([noticed(side, rest.length), noticed(rest, side.length)]);
    await action();
  } finally {
    await cluster.network.heal();
    await noticed(cluster.nodes, 0);
  }
  await waitForConvergence(cluster, WAIT_TIMEOUT_MS);
}

function tokensOf(value: unknown): string[] {
  if (Array.isArray(value)) return value as string[];
  return Object.entries(value ?? {}).flatMap(([token, count]) => Array<string>(Number(count)).fill(token));
}
