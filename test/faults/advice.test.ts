import "./harness/default-timeouts.ts";
import { rmSync } from "node:fs";
import { expect } from "chai";
import type { DataLoss } from "../../common/api/admin.ts";
import { eventually } from "../support/until.ts";
import { waitForConvergence } from "../support/real/convergence.ts";
import { areIntact, damagePage, damageRow } from "./harness/disasters/damage.ts";
import { OnCall } from "./harness/disasters/on-call.ts";
import { type Layout, PARTITIONS, Scene } from "./harness/disasters/scene.ts";
import { keepCounting, setCounters, Stock } from "./harness/disasters/stock.ts";
import { deleteDatabases, deleteRing } from "../support/real/node-disks.ts";
import { countTombstones } from "./tombstones.ts";

/**
 * Tests advice by following it. After each disaster, the person on call runs only the commands that `doctor`
 * and the error messages print. That must lead to a healthy cluster in which nothing waits, that has all that
 * survived, and that has named what did not. To cover another disaster, add a row.
 */
interface Disaster extends Layout {
  readonly title: string;
  readonly strike: (scene: Scene) => Promise<void>;
  /** Whether acknowledged writes may be gone, which the cluster must then report. */
  readonly losesData: boolean;
  /** When the first lost node turns out to have survived, and starts again with its old disk. */
  readonly returns?: "once forgotten" | "once removed";
  /** Whether the person on call would rather shrink the cluster than start nodes. */
  readonly isThrifty?: true;
  /** Whether an application increments Redis counters throughout. */
  readonly counts?: true;
}

const DISASTERS: readonly Disaster[] = [
  {
    title: "one of three nodes, with R=1 W=3 and a spare",
    members: 3,
    spares: 1,
    r: 1,
    w: 3,
    strike: (scene) => scene.lose(1),
    losesData: false,
    returns: "once forgotten",
  },
  {
    title: "the disk of one of four nodes, which restarts empty, with R=3 W=1",
    members: 4,
    r: 3,
    w: 1,
    strike: (scene) => scene.restart([2], ({ dataDir }) => rmSync(dataDir, { recursive: true })),
    losesData: true,
  },
  {
    title: "two of three nodes",
    members: 3,
    strike: (scene) => scene.lose(2, 3),
    losesData: true,
    returns: "once removed",
  },
  {
    title: "two of five nodes, with two spares",
    members: 5,
    spares: 2,
    strike: (scene) => scene.lose(1, 3),
    losesData: true,
  },
  {
    title: "three of five nodes",
    members: 5,
    strike: (scene) => scene.lose(1, 2, 3),
    isThrifty: true,
    losesData: true,
    returns: "once forgotten",
  },
  {
    title: "five of six nodes, with R=1 W=1",
    members: 6,
    r: 1,
    w: 1,
    strike: (scene) => scene.lose(1, 2, 3, 4, 5),
    isThrifty: true,
    losesData: true,
  },
  {
    title: "one of two zones, under INCR",
    members: 6,
    zones: "aaabbbbbb",
    strike: (scene) => scene.lose(4, 5, 6),
    losesData: true,
    counts: true,
  },
  {
    title: "a node that was replaced without being forgotten",
    members: 3,
    spares: 1,
    strike: async (scene) => {
      await scene.lose(3);
      await scene.cluster.command(["ring", "replace", "node-3", "node-4", "--yes"]);
    },
    losesData: false,
    returns: "once removed",
  },
  {
    title: "two of three nodes during a join",
    members: 3,
    spares: 1,
    strike: (scene) => scene.loseDuring("join node-4", 2, 3),
    losesData: true,
  },
  {
    title: "the leaving node and another during a leave, with W=3",
    members: 5,
    w: 3,
    strike: (scene) => scene.loseDuring("leave node-5", 1, 5),
    isThrifty: true,
    losesData: false,
  },
  {
    title: "the old node during a replacement, with R=1 W=1",
    members: 3,
    spares: 1,
    r: 1,
    w: 1,
    strike: (scene) => scene.loseDuring("replace node-3 node-4", 3),
    losesData: true,
  },
  {
    title: "the old and the new node during a replacement",
    members: 3,
    spares: 1,
    strike: (scene) => scene.loseDuring("replace node-3 node-4", 3, 4),
    losesData: false,
  },
  {
    title: "two of five nodes during the refill of a third",
    members: 5,
    strike: async (scene) => {
      await scene.lose(2, 3);
      await scene.restart([1], deleteDatabases);
    },
    isThrifty: true,
    losesData: true,
  },
  {
    title: "data.db on two of three nodes",
    members: 3,
    strike: (scene) => scene.restart([1, 2], deleteDatabases),
    losesData: true,
  },
  {
    title: "data.db on all nodes",
    members: 3,
    strike: (scene) => scene.restart([1, 2, 3], deleteDatabases),
    losesData: true,
  },
  ...[[2], [1, 2], [1, 2, 3]].map((nodes) => ({
    title: `ring.json on ${nodes.length} of 3 nodes`,
    members: 3,
    strike: (scene: Scene) => scene.restart(nodes, deleteRing),
    losesData: false,
  })),
];

/** Damage to the files of three nodes. */
interface Damage {
  readonly title: string;
  readonly damage: typeof damageRow;
  /** For nodes 1, 2 and 3, the partition whose changed key is struck. */
  readonly at: readonly number[];
  /** What happens to the remaining nodes. */
  readonly others?: "lost" | "emptied";
  readonly losesKeys: boolean;
}

const DAMAGES: readonly Damage[] = [
  { title: "a page on one node", damage: damagePage, at: [0], losesKeys: false },
  { title: "the same page on two nodes", damage: damagePage, at: [0, 0], losesKeys: false },
  { title: "different pages on three nodes", damage: damagePage, at: [0, 15, 31], losesKeys: false },
  { title: "the same page on three nodes", damage: damagePage, at: [0, 0, 0], losesKeys: true },
  { title: "a page on the last survivor", damage: damagePage, at: [0], others: "lost", losesKeys: true },
  { title: "the same row on two nodes", damage: damageRow, at: [0, 0], losesKeys: false },
  { title: "the same row on three nodes", damage: damageRow, at: [0, 0, 0], losesKeys: true },
  { title: "a row on the last survivor", damage: damageRow, at: [0], others: "lost", losesKeys: true },
  {
    title: "a row on one node, and data.db on the others",
    damage: damageRow,
    at: [0],
    others: "emptied",
    losesKeys: true,
  },
];

/** Only catches a wait that cannot end. */
const WAIT = { timeoutMs: 60_000, pollMs: 500 };

describe("cluster: following the advice after the loss of", function () {
  this.timeout(300_000);
  let scene: Scene;
  let stock: Stock;
  let onCall: OnCall;
  let stop: AbortController;

  afterEach(async function () {
    stop.abort();
    const keepFiles = this.currentTest?.state === "failed";
    if (keepFiles)
      console.log(`${onCall.transcript.join("\n")}\nThe logs are in ${scene.cluster.directory}.`);
    await scene.cluster.remove({ keepFiles });
  });

  for (const disaster of DISASTERS)
    it(disaster.title, async () => {
      scene = new Scene(disaster);
      [stock, onCall, stop] = [new Stock(scene), new OnCall(scene, disaster), new AbortController()];
      await scene.start();
      const first = scene.cluster.nodes[0]!;
      if (disaster.counts) await setCounters(first);
      await stock.write();
      await waitForConvergence(scene.cluster, WAIT.timeoutMs);

      await disaster.strike(scene);
      await scene.untilNoticed();
      await stock.takeInventory();
      const applications = [stock.keepReading(stop.signal)];
      if (disaster.counts) applications.push(keepCounting(first, stop.signal));

      if (disaster.returns === "once forgotten") {
        await onCall.followAdvice(/^ring (replace|leave)/);
        await expectReturnIsHarmless();
      }
      await onCall.followAdvice(/^(restore|acknowledge-loss)/);
      await expectNothingWaits();
      if (disaster.returns === "once removed") await expectReturnIsHarmless();
      await stock.expectIntact();

      const { loss } = await scene.ring();
      expect(loss !== undefined, "whether it reports a loss").to.equal(disaster.losesData);
      expect(loss?.lostPartitions ?? [], "the lost partitions").to.deep.equal(stock.orphaned);
      if (loss !== undefined) {
        await expectLossIsNamed(loss);
        await onCall.followAdvice();
        await stock.expectIntact(loss.lostPartitions);
      }
      expect((await onCall.doctor()).status).to.equal("ok");
      stop.abort();
      expect((await Promise.all(applications)).flat(), "wrong answers").to.deep.equal([]);
    });

  for (const { title, damage, at, others, losesKeys } of DAMAGES)
    it(title, async () => {
      scene = new Scene({ members: 3 });
      [stock, onCall, stop] = [new Stock(scene), new OnCall(scene, {}), new AbortController()];
      await scene.start();
      await stock.write();
      await expectNothingWaits();

      if (others === "lost") await scene.lose(2, 3);
      const { positions } = stock;
      const intact: boolean[][] = [];
      await scene.restart(
        scene.running.map(({ index }) => index),
        (node) => {
          const partition = at[node.index - 1];
          if (partition !== undefined) damage(node, positions[partition]!);
          else if (others === "emptied") return deleteDatabases(node);
          intact.push(areIntact(node, positions));
        },
      );
      stock.orphaned = [...positions.keys()].filter((partition) => !intact.some((rows) => rows[partition]));
      expect(stock.orphaned.length > 0, "whether the damage has left a key without a copy").to.equal(
        losesKeys,
      );
      const valuesWith = (lost: string) =>
        positions.map((_, partition) => (stock.orphaned.includes(partition) ? lost : "new"));
      await scene.untilNoticed();
      const application = stock.keepReading(stop.signal);

      await onCall.followAdvice(/^(restore|acknowledge-loss)/);
      let values: string[] = [];
      const isSettled = async (): Promise<boolean> => {
        values = await stock.read("changed");
        return values.includes("missing") || values.every((value) => value === "new" || value === "key_lost");
      };
      await eventually("each key to be repaired or reported", isSettled, WAIT);
      expect(values).to.deep.equal(valuesWith("key_lost"));
      await expectNothingWaits();
      expect((await scene.ring()).loss?.damagedPartitions ?? []).to.deep.equal(stock.orphaned);
      if (losesKeys)
        await eventually("doctor to report the loss", async () =>
          Boolean(await onCall.messageOf("data_lost")),
        );

      await onCall.followAdvice();
      expect(await stock.read("changed")).to.deep.equal(valuesWith("old"));
      expect(new Set(await stock.read("deleted"))).to.deep.equal(new Set(["missing"]));
      stop.abort();
      expect(await application, "wrong answers").to.deep.equal([]);
    });

  /** The ring settles and can change, and tombstones are collected, all without another command. */
  async function expectNothingWaits(): Promise<void> {
    const isSettled = async (): Promise<void> => {
      const { change, departed } = await scene.ring();
      expect({ change, departed }).to.deep.equal({ change: null, departed: [] });
      const { issues } = await onCall.doctor();
      expect(issues.filter(({ code, severity }) => severity !== "ok" && code !== "data_lost")).to.deep.equal(
        [],
      );
    };
    await eventually("the ring to settle", isSettled, WAIT);
    const changeRing = () => scene.cluster.command(["bucket", "set", "sessions", "--ttl", "1h"]);
    await eventually("the ring to change", changeRing, WAIT);
    await stock.deleteLateKeys();
    const members = await scene.runningMembers();
    await eventually("the tombstones to be collected", () => countTombstones(members) === 0, WAIT);
  }

  /** The node stops again afterwards, so that the advice does not depend on it. */
  async function expectReturnIsHarmless(): Promise<void> {
    const node = scene.lost[0]!;
    node.spawn();
    const hasQuarantined = async () => (await scene.cluster.status(node)).storage.quarantined.length > 0;
    await eventually("the returning node to quarantine its data", hasQuarantined, WAIT);
    const statuses = await eventually("its answers", () => stock.statusesAt(node), WAIT);
    expect(new Set(statuses), "the statuses of its gets").to.deep.equal(new Set([503]));
    await node.terminate("SIGKILL");
    await scene.untilNoticed();
  }

  /** The preview had the same figures as `doctor` has now. Lost partitions are still named after a restart of all nodes. */
  async function expectLossIsNamed({ lostPartitions, incompletePartitions }: DataLoss): Promise<void> {
    const message = (await onCall.messageOf("data_lost"))!;
    for (const { length } of [lostPartitions, incompletePartitions])
      for (const text of length === 0 ? [] : [...onCall.previews.slice(0, 1), message])
        expect(text).to.match(new RegExp(`\\b${length} (of ${PARTITIONS}|more)`));
    if (lostPartitions.length === 0) return;
    await scene.restart(scene.running.map(({ index }) => index));
    await scene.untilNoticed();
    await eventually("all nodes to serve", async () => (await onCall.doctor()).status !== "down", WAIT);
    expect(await onCall.messageOf("data_lost"), "after a restart").to.equal(message);
  }
});
