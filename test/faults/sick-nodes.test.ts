import "./harness/default-timeouts.ts";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { eventually } from "../support/until.ts";
import { limitBandwidth, losePackets, separateZones } from "./harness/bad-links.ts";
import { throttle } from "./harness/catalog/processes.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import type { Heal } from "./harness/fault.ts";
import { slowDown } from "../support/real/node-disks.ts";

/**
 * Makes one of six nodes sick in several ways, beside an open-loop client without retries. It asserts that requests
 * succeed and that health names the cause, and prints the latencies for docs/how-it-works.md#slow-nodes. "Onset" is the
 * time until health has changed, and the latencies are those after it.
 */
const REQUESTS_PER_SECOND = 100;
const HOT_KEY_REQUESTS_PER_SECOND = 150;
const MEASURED_MS = 7_000;
const VALUE = "x".repeat(2_000);
const KINDS = ["get", "put", "conditional"] as const;
const BUCKET = "sick";
/** The last write wins in it, so that the hot key collects no siblings. */
const HOT_BUCKET = "hot.lww";

interface Sample {
  readonly kind: (typeof KINDS)[number];
  /** Whether it was sent to the sick node, or is for the hot key. */
  readonly isAffected: boolean;
  readonly dueMs: number;
  readonly durationMs: number;
  readonly error: string | undefined;
}

interface Row {
  /** Injects the fault. It lasts until the requests have finished. */
  readonly inject?: () => Heal | Promise<Heal>;
  /** The issues that health must report, each as its code and its nodes. */
  readonly issues?: readonly string[];
  readonly hasHotKey?: boolean;
}

describe("cluster: sick nodes, overload and distant zones: six nodes in three zones", function () {
  this.timeout(180_000);
  const cluster = new FaultCluster({ members: 6, unjoined: 0 });
  const { nodes } = cluster;
  const zones = [nodes.slice(0, 2), nodes.slice(2, 4), nodes.slice(4)];
  const [sick, witness] = [nodes[0]!, nodes[5]!];
  const clients = new Map(
    nodes.map((node) => [node, new DynamoClient({ endpoints: [node.client], retries: 0 })]),
  );
  const table: Record<string, Record<string, string | number>> = {};
  let keys = 0;

  before(async () => {
    zones.forEach((zone, i) => zone.forEach((node) => (node.env = { DYNAMOKV_ZONE: `zone-${i + 1}` })));
    await cluster.bootstrap();
    // The first requests wait for the compiler.
    await sendRequests(REQUESTS_PER_SECOND, AbortSignal.timeout(15_000));
  });

  after(async () => {
    console.table(table);
    for (const client of clients.values()) client.close();
    await cluster.remove();
  });

  it("a healthy cluster", async () => {
    expect(errorsOf(await measure("healthy", {}))).to.deep.equal([]);
  });

  const sicknesses: Record<string, NonNullable<Row["inject"]>> = {
    "300 ms sync": () => delaySyncs(300),
    "stuck disk": () => delaySyncs(15_000),
    "too little CPU": () => throttle(sick, 400),
    "20% packet loss": () => losePackets(sick, 20),
    "thin link": () => limitBandwidth(sick, 1_200),
  };
  for (const [name, inject] of Object.entries(sicknesses))
    it(`${name}: health names the node, and no request to another node fails`, async () => {
      const samples = await measure(name, { inject, issues: [`node_slow ${sick.name}`] });
      expect(errorsOf(samples.filter(({ isAffected }) => !isAffected))).to.deep.equal([]);
    });

  it("a hot key fails no request for another key", async () => {
    const samples = await measure("hot key", { hasHotKey: true });
    expect(errorsOf(samples.filter(({ isAffected }) => !isAffected))).to.deep.equal([]);
  });

  it("too little CPU on all nodes: health reports the overload", async () => {
    const inject = async (): Promise<Heal> => {
      const heals = await Promise.all(nodes.map((node, i) => pause(83 * i).then(() => throttle(node, 400))));
      return async () => void (await Promise.all(heals.map((heal) => heal())));
    };
    await measure("overload", { inject, issues: ["cluster_overloaded"] });
  });

  it("a dead node fails no request to another node", async () => {
    const samples = await measure("dead node", {
      inject: () => kill([sick]),
      issues: [`node_down ${sick.name}`],
    });
    expect(errorsOf(samples.filter(({ isAffected }) => !isAffected))).to.deep.equal([]);
  });

  describe("with round trips of 40 ms between the zones", () => {
    let heal: Heal;

    before(async () => {
      await Promise.all(nodes.map((node) => node.terminate("SIGTERM")));
      heal = await separateZones(zones, () => 40);
      await cluster.startAll();
      await untilIssues([]);
      await sendRequests(REQUESTS_PER_SECOND, AbortSignal.timeout(5_000));
    });
    after(() => heal());

    it("no request fails, and no node counts as slow", async () => {
      expect(errorsOf(await measure("three zones", {}))).to.deep.equal([]);
      expect(await fetchIssues()).to.deep.equal([]);
    });

    it("losing a zone fails no request to a surviving node", async () => {
      const [lost, ...others] = zones;
      const inject = async (): Promise<Heal> => {
        // The connections stay open, as when a data center is cut off.
        for (const node of lost!) node.signal("SIGSTOP");
        return () => Promise.resolve(lost!.forEach((node) => node.signal("SIGCONT")));
      };
      const issues = [`node_down ${lost!.map(({ name }) => name).join()}`];
      expect(errorsOf(await measure("zone lost", { inject, issues }, others.flat()))).to.deep.equal([]);
    });
  });

  function delaySyncs(syncMs: number): Heal {
    slowDown(sick, syncMs);
    return () => Promise.resolve(slowDown(sick, 0));
  }

  async function kill(victims: readonly FaultNode[]): Promise<Heal> {
    await Promise.all(victims.map((node) => node.terminate("SIGKILL")));
    return () => cluster.startAll();
  }

  /** Adds a row to the table, and returns all requests since just before the fault. */
  async function measure(
    name: string,
    { inject, issues = [], hasHotKey }: Row,
    receivers = nodes,
  ): Promise<Sample[]> {
    await untilIssues([]);
    const stop = new AbortController();
    const loads = [sendRequests(REQUESTS_PER_SECOND, stop.signal, receivers)];
    if (hasHotKey === true)
      loads.push(sendRequests(HOT_KEY_REQUESTS_PER_SECOND, stop.signal, receivers, "hot"));
    let heal: Heal | undefined;
    try {
      await pause(1_000);
      const injectedMs = performance.now();
      heal = await inject?.();
      if (issues.length > 0) await untilIssues(issues);
      const noticedMs = performance.now();
      const extraBefore = await countExtraRequests(receivers);
      await pause(MEASURED_MS);
      stop.abort();
      const [plain, hot] = await Promise.all(loads);
      const samples = [
        ...plain!.map((each) => (hot ? { ...each, isAffected: false } : each)),
        ...(hot ?? []),
      ];
      const measured = samples.filter(({ dueMs }) => dueMs >= noticedMs);
      const others = measured.filter(({ isAffected }) => !isAffected);
      table[name] = {
        "onset s": Math.round((noticedMs - injectedMs) / 100) / 10,
        "onset failures": errorsOf(samples).length - errorsOf(measured).length,
        "sick: p50/p99/failed": summarize(measured.filter(({ isAffected }) => isAffected)),
        others: summarize(others),
        ...Object.fromEntries(
          KINDS.map((kind) => [kind, summarize(others.filter((each) => each.kind === kind))]),
        ),
        "hedges+failovers": `${(await countExtraRequests(receivers)) - extraBefore} of ${measured.length}`,
      };
      return samples;
    } finally {
      stop.abort();
      await heal?.();
    }
  }

  /** Sends on a fixed schedule, to the running receivers in turn. A latency counts from when the request was due. */
  async function sendRequests(perSecond: number, signal: AbortSignal, receivers = nodes, hotKey?: string) {
    const samples: Promise<Sample>[] = [];
    for (let i = 0, dueMs = performance.now(); !signal.aborted; i++, dueMs += 1_000 / perSecond) {
      const waitMs = dueMs - performance.now();
      if (waitMs > 0) await pause(waitMs);
      const node = receivers[i % receivers.length]!;
      if (!node.isRunning) continue;
      const kind = KINDS[Math.floor(i / receivers.length) % (hotKey === undefined ? 3 : 2)]!;
      const sample = { kind, dueMs, isAffected: node === sick || hotKey !== undefined };
      const finish = (error?: string): Sample => ({
        ...sample,
        error,
        durationMs: performance.now() - sample.dueMs,
      });
      samples.push(
        send(clients.get(node)!, kind, hotKey).then(
          () => finish(),
          (error: unknown) => finish(`${kind} on ${node.name}: ${String(error)}`),
        ),
      );
    }
    return Promise.all(samples);
  }

  function send(client: DynamoClient, kind: Sample["kind"], hotKey: string | undefined): Promise<unknown> {
    if (hotKey !== undefined)
      return kind === "get" ? client.get(HOT_BUCKET, hotKey) : client.put(HOT_BUCKET, hotKey, VALUE);
    if (kind === "get") return client.get(BUCKET, `key-${Math.floor(Math.random() * keys)}`);
    return client.putBlind(BUCKET, `key-${keys++}`, VALUE, kind === "conditional" ? { ifAbsent: true } : {});
  }

  async function fetchIssues(): Promise<string[]> {
    const { health } = await cluster.admin<AdminCluster>(witness, "cluster");
    const serious = health.issues.filter(({ severity }) => severity !== "ok");
    return serious.map(({ code, nodes: names }) => `${code} ${names.join()}`.trim());
  }

  /** An empty list waits until there are no issues and no node is tried last. */
  async function untilIssues(expected: readonly string[]): Promise<void> {
    await eventually(
      `health reports [${expected.join()}]`,
      async () => {
        const issues = await fetchIssues();
        if (expected.length > 0) return void expect(issues).to.include.members([...expected]);
        expect(issues).to.deep.equal([]);
        for (const node of nodes) expect((await cluster.status(node)).peers.up, node.name).to.equal(5);
      },
      { pollMs: 500, timeoutMs: 60_000 },
    );
  }
});

async function countExtraRequests(nodes: readonly FaultNode[]): Promise<number> {
  const scrapes = nodes
    .filter(({ isRunning }) => isRunning)
    .map(async ({ admin }) => (await fetch(`http://${admin}/metrics`)).text());
  const counts = (await Promise.all(scrapes))
    .join("\n")
    .matchAll(/^dynamokv_coordinator_(?:hedges|failovers)_total\S* (\d+)$/gm);
  return [...counts].reduce((sum, [, count]) => sum + Number(count), 0);
}

function errorsOf(samples: readonly Sample[]): string[] {
  return samples.flatMap(({ error }) => error ?? []);
}

function summarize(samples: readonly Sample[]): string {
  if (samples.length === 0) return "-";
  const sorted = samples.map(({ durationMs }) => durationMs).toSorted((a, b) => a - b);
  const quantile = (q: number): number => Math.round(sorted[Math.floor(q * sorted.length)]!);
  return `${quantile(0.5)} / ${quantile(0.99)} / ${errorsOf(samples).length}`;
}
