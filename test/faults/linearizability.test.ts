import "./harness/default-timeouts.ts";
import { randomInt } from "node:crypto";
import { mkdtempSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { eventually } from "../support/until.ts";
import { ChangingCluster, type ChangeSpec } from "../support/load/changing-cluster.ts";
import {
  checkHistories,
  ConditionalClients,
  type Histories,
  KEY_KINDS,
  type Operation,
} from "./harness/conditional-clients.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { deleteDatabases } from "../support/real/node-disks.ts";
import { between, type Cut, type CutMode } from "../support/real/packet-filter.ts";
import { countStoredRows } from "../support/real/stored-rows.ts";

/** Tombstone GC runs during the faults too, with intervals far below the defaults. */
const ENV = {
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "2000",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "6000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "3000",
  DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "5000",
};
const PARTITIONS = 32;
const FAULT_MS = 2_500;
/** The operations that must complete after each fault, so that no fault meets an idle cluster. */
const OPERATIONS_PER_STEP = 225;
const MAX_WAIT_MS = 240_000;

describe("conditional requests on five nodes, under pauses, kills, cut links, a lost disk and ring changes", function () {
  this.timeout(900_000);
  const changing = new ChangingCluster(PARTITIONS);
  const { cluster } = changing;
  const clients = new ConditionalClients(cluster);
  const { histories } = clients;

  const hosts = (...nodes: FaultNode[]): string[] => nodes.map(({ host }) => host);

  async function cut(cuts: readonly Cut[], mode: CutMode = "drop"): Promise<void> {
    await cluster.network.cut(cuts, mode);
    await pause(FAULT_MS);
    await cluster.network.heal();
  }

  async function freeze(node: FaultNode, durationMs: number): Promise<void> {
    node.signal("SIGSTOP");
    await pause(durationMs);
    node.signal("SIGCONT");
  }

  async function kill(...nodes: FaultNode[]): Promise<void> {
    await Promise.all(nodes.map((node) => node.terminate("SIGKILL")));
    await cluster.startAll();
  }

  /** A link is cut in one direction while the change begins. */
  async function changeRing(change: ChangeSpec, members: readonly FaultNode[]): Promise<void> {
    const member = members.find((node) => cluster.members.includes(node))!;
    await changing.submit(member, change);
    await cut([{ from: hosts(members[1]!), to: hosts(members[2]!) }]);
    await changing.untilRingStable(members);
  }

  type Five = readonly [FaultNode, FaultNode, FaultNode, FaultNode, FaultNode];
  /** Each step gets the nodes in a new random order. */
  const steps: readonly ((nodes: Five) => Promise<unknown>)[] = [
    (nodes) =>
      changeRing({ type: "join", joining: nodes.filter((node) => !cluster.members.includes(node)) }, nodes),
    ([a]) => freeze(a, FAULT_MS),
    // Two owners of a key each reach a majority through the third, but not each other.
    ([a, b, c, d]) => cut(between(hosts(a, b), hosts(c, d))),
    ([a]) => kill(a),
    ([a, b, c, d]) => cut([{ from: hosts(a, b), to: hosts(c, d) }]),
    async (nodes) => {
      for (let i = 0; i < 8; i++) await freeze(nodes[i % 5]!, randomInt(100, 1_000));
    },
    async ([a]) => {
      await a.terminate("SIGKILL");
      deleteDatabases(a);
      await a.start();
    },
    ([a, b, ...rest]) => cut(between(hosts(a, b), hosts(...rest)), "reject"),
    ([a, b]) => kill(a, b),
    ([a, ...rest]) => changeRing({ type: "leave", leaving: [a] }, rest),
  ];

  before(async () => {
    await changing.bootstrap(ENV);
    clients.start();
    for (const step of [...steps, () => clients.stop()]) {
      const target = clients.completed + OPERATIONS_PER_STEP;
      await eventually("the clients make progress", () => clients.completed >= target);
      cluster.shuffle();
      await step(cluster.nodes as Five);
    }
    await Promise.all(
      Object.keys(histories).map((key) => eventually(`${key} is removed`, () => clients.readAndRemove(key))),
    );
  });

  after(async () => {
    await clients.stop();
    clients.close();
    await changing.remove();
  });

  const historiesOf = (kind: string): Operation[][] =>
    Object.entries(histories).flatMap(([key, history]) => (key.startsWith(kind) ? [history] : []));

  it("are linearizable for locks and counters, with and without scripts, plain SETs among them, and compare-and-set registers", () => {
    for (const kind of KEY_KINDS) {
      const operations = historiesOf(kind).flat();
      const writes = operations.filter((each) => each.kind !== "get" && each.result !== "false");
      const unknown = writes.filter(({ result }) => result === null).length;
      console.log(
        `      ${kind}: ${historiesOf(kind).length} keys, ${operations.length} operations, ` +
          `${writes.length - unknown} acknowledged writes, ${unknown} with an unknown outcome`,
      );
      expect(writes.length - unknown, kind).to.be.above(unknown);
    }
    const rejected = Object.entries(checkHistories(histories)).filter(([, verdict]) => verdict !== "Ok");
    expect(rejected, rejected.length > 0 ? `see ${save(histories)}` : "").to.deep.equal([]);
    expect(clients.unexpected).to.deep.equal([]);
  });

  it("would be rejected with a second lock holder, a repeated number or two winners of a swap", () => {
    /** Adds a forged operation to the first history of this kind for which `forge` returns one. */
    const doctor = (kind: string, forge: (operation: Operation) => Operation | false): Operation[] => {
      for (const history of historiesOf(kind)) {
        const forged = history.map(forge).find((operation) => operation !== false);
        if (forged) return [...history, forged];
      }
      throw new Error(`no ${kind} has a suitable operation`);
    };
    const isReplacement = (each: Operation): each is Operation & { kind: "swap" } =>
      each.kind === "swap" && each.expected !== "" && each.result === "true";
    const verdicts = checkHistories({
      // Another client acquires the lock at the moment at which its holder begins to release it.
      lock: doctor(
        "lock",
        (each) =>
          isReplacement(each) && {
            ...each,
            expected: "",
            value: "thief",
            callMs: each.callMs - 0.02,
            returnMs: each.callMs - 0.01,
          },
      ),
      counter: doctor("counter", (each) => each.kind === "increment" && each.result !== null && each),
      register: doctor("register", (each) => isReplacement(each) && { ...each, value: "rival" }),
    });
    expect(verdicts).to.deep.equal({ lock: "Illegal", counter: "Illegal", register: "Illegal" });
  });

  it("leave no record of a deleted or expired key on any node", async () => {
    const countRows = (): number[] =>
      cluster.nodes.flatMap(({ dataDir }) =>
        ["data.db", "hints.db"].map((file) => countStoredRows(path.join(dataDir, file))),
      );
    await eventually("all rows are gone", () => expect(countRows()).to.deep.equal(Array(10).fill(0)), {
      timeoutMs: MAX_WAIT_MS,
      pollMs: 1_000,
    });
  });
});

function save(histories: Histories): string {
  const file = path.join(mkdtempSync(path.join(os.tmpdir(), "dynamokv-histories-")), "histories.json");
  writeFileSync(file, JSON.stringify(histories));
  return file;
}
