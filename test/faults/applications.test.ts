import "./harness/default-timeouts.ts";
import { randomInt } from "node:crypto";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { DynamoError } from "../../client/client.ts";
import { eventually } from "../unit/until.ts";
import {
  type Action,
  bucketClearCaller,
  type Caller,
  cliCaller,
  nodeCaller,
  pythonCaller,
  redisCaller,
} from "./harness/applications/callers.ts";
import { type Call, checkCalls, DELIVERY_MS } from "./harness/applications/checker.ts";
import { FaultCluster } from "./harness/fault-cluster.ts";
import type { FaultNode } from "./harness/fault-node.ts";

/** In each bucket and round. There are few, so that calls collide. */
const KEYS = 3;
const MAX_THINK_MS = 150;

describe("faults: random calls of the clients, ioredis and the CLI on three nodes", function () {
  this.timeout(600_000);
  const cluster = new FaultCluster({ members: 3, unjoined: 0 });
  const { nodes } = cluster;
  const history: Record<string, (Call & { error?: string })[]> = {};
  const interruptionsMs: number[] = [];
  let callers: Caller[] = [];
  let paused: FaultNode | undefined;
  let round = 0;
  let tokens = 0;
  let keepFiles = true;
  const randomKey = (): string => `${round}-${randomInt(KEYS)}`;

  before(async () => {
    await cluster.bootstrap();
    callers = [
      ...[1, 2].flatMap(() => [nodeCaller(nodes), pythonCaller(nodes), cliCaller(cluster)]),
      ...[...nodes, ...nodes].flatMap((node) => [nodeCaller([node]), redisCaller(node)]),
    ];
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
    return paused !== undefined && onlyNode === paused ? "abandoned" : "maybe applied";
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
    (paused = node).signal("SIGSTOP");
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
    paused = undefined;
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

    await Promise.all(
      callers.map(async (caller) => {
        for (const action of caller.actions.filter(([, effect]) => effect === "read"))
          for (let i = 0; i < round * KEYS; i++)
            await succeed(caller, action, `${i % round}-${Math.floor(i / round)}`);
      }),
    );
    const violations = Object.entries(history).flatMap(([key, calls]) => {
      const byKind = new Map(checkCalls(calls, interruptionsMs).map((text) => [text.split(":")[0], text]));
      return [...byKind.values()].map((text) => `${key} ${text}`);
    });
    const counts: Record<string, number> = {};
    for (const { outcome } of Object.values(history).flat()) counts[outcome] = (counts[outcome] ?? 0) + 1;
    console.log(`      calls: ${JSON.stringify(counts)}`);
    expect(violations, `logs and history.json are in ${cluster.directory}`).to.deep.equal([]);
    keepFiles = false;
  });

  async function succeed(caller: Caller, action: Action, key: string): Promise<void> {
    const description = `${caller.name} can ${action[1]} ${action[0]}/${key} (see ${cluster.directory})`;
    await eventually(description, () => call(caller, action, key), { timeoutMs: 30_000, pollMs: 200 });
  }
});

function tokensOf(value: unknown): string[] {
  if (Array.isArray(value)) return value as string[];
  return Object.entries(value ?? {}).flatMap(([token, count]) => Array<string>(Number(count)).fill(token));
}
