import "./harness/default-timeouts.ts";
import { readdirSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import { CLUSTER_HEADER } from "../../common/api/http.ts";
import { Driver, DRIVERS } from "../support/clients/driver.ts";
import { cli } from "../support/clients/run-cli.ts";
import { eventually, until, WAIT_TIMEOUT_MS } from "../support/until.ts";
import { startBalancer } from "./harness/applications/balancer.ts";
import { BusyApplication } from "./harness/applications/busy-application.ts";
import { waitForConvergence } from "../support/real/convergence.ts";
import { type Disks, FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import {
  deleteDatabases,
  fillDisk,
  freeDisk,
  restoreSnapshot,
  takeSnapshot,
} from "../support/real/node-disks.ts";
import { between } from "../support/real/packet-filter.ts";
import { compileShim } from "../support/real/preloaded-library.ts";
import { countTombstones } from "./tombstones.ts";

/**
 * One node of three responds but cannot serve, for longer than any bounded list or budget lasts, while applications in
 * every language keep their keys busy. `LANGUAGES=Go,Java` selects some of them. The clients of a cluster of five nodes
 * route their requests, and that node is the first owner of their carts.
 */

/** The drivers for a client with every node as an endpoint, and for one with one address. */
const LANGUAGES = {
  "Node.js": ["Node.js", "Node.js"],
  Python: ["Python", "Python with asyncio"],
  Go: ["Go", "Go"],
  Java: ["Java", "Java"],
} as const;

interface Scene {
  readonly cluster: FaultCluster;
  readonly victim: FaultNode;
  readonly others: readonly [FaultNode, FaultNode, ...FaultNode[]];
}

interface LongFault {
  readonly name: string;
  /** Default: 3. */
  readonly members?: number;
  /** Whether the victim cannot report its status, so that `holds` gets that of another node. */
  readonly isFrozen?: true;
  readonly disks?: Disks;
  readonly env?: FaultNode["env"];
  /** Runs before the applications start. */
  prepare?(scene: Scene): Promise<void>;
  /** Resolves once the nodes have detected the fault. */
  inject(scene: Scene): Promise<void>;
  /** Whether the victim is in the state that the test is about. It must be from detection until the end. */
  holds(status: AdminStatus): boolean;
  /** Without it, the victim never serves again. */
  end?(scene: Scene): Promise<void> | void;
}

const hasNoPeers = ({ peers }: AdminStatus): boolean => peers.up + peers.slow === 0;
const heal = ({ cluster }: Scene): Promise<void> => cluster.network.heal();
const hostsOf = (nodes: readonly FaultNode[]): string[] => nodes.map(({ host }) => host);

async function isolate({ cluster, victim, others }: Scene, directions: 1 | 2 = 2): Promise<void> {
  await cluster.network.apply(between([victim.host], hostsOf(others)).slice(0, directions), "drop");
  for (const node of others) await until(async () => (await cluster.status(node)).peers.down === 1);
}

/** A node needs both peers to finish a refill or to quarantine its data, so it stays in that state without one of them. */
async function restartWithOnePeer({ cluster, victim, others }: Scene, damage: (node: FaultNode) => void) {
  await victim.terminate("SIGKILL");
  damage(victim);
  await cluster.network.apply(between([victim.host], [others[1].host]), "drop");
  victim.spawn();
  await until(async () => (await cluster.status(others[1])).peers.down === 1);
}

const hasQuarantine = ({ dataDir }: FaultNode): boolean =>
  readdirSync(dataDir).some((name) => name.startsWith("quarantine-"));

const FAULTS: readonly LongFault[] = [
  { name: "has no peers", inject: isolate, holds: hasNoPeers, end: heal },
  {
    name: "hears its peers, but is not heard",
    inject: (scene) => isolate(scene, 1),
    holds: hasNoPeers,
    end: heal,
  },
  {
    name: "has a full disk",
    disks: "small",
    inject: ({ victim }) => Promise.resolve(fillDisk(victim)),
    holds: ({ state }) => state === "read_only",
    end: ({ victim }) => freeDisk(victim),
  },
  {
    name: "has a disk that fails every write",
    async prepare({ cluster, victim }) {
      await victim.terminate("SIGTERM");
      victim.env = {
        ...victim.env,
        LD_PRELOAD: compileShim("failing-disk", cluster.directory),
        FAILING_DISK_ROOT: victim.dataDir,
        FAILING_DISK_CONTROL: victim.directory,
      };
      await victim.start();
    },
    inject: ({ victim }) => Promise.resolve(writeFileSync(path.join(victim.directory, "write"), "")),
    holds: ({ storage }) => Boolean(storage.error),
    end: ({ victim }) => rmSync(path.join(victim.directory, "write")),
  },
  {
    name: "waits for its refill",
    inject: (scene) => restartWithOnePeer(scene, deleteDatabases),
    holds: ({ state }) => state === "recovering",
    end: heal,
  },
  {
    name: "has stale data, and waits to quarantine it",
    env: {
      DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "1000",
      DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "6000",
      DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "5000",
    },
    async prepare({ cluster, victim }) {
      await cluster.command(["put", "old", "key", "value"]);
      await victim.terminate("SIGTERM");
      takeSnapshot(victim);
      await victim.start();
      await cluster.command(["delete", "old", "key"]);
      await until("the tombstone is collected", () => countTombstones(cluster.nodes) === 0);
    },
    inject: (scene) => restartWithOnePeer(scene, restoreSnapshot),
    holds: ({ state }) => state === "stale",
    async end(scene) {
      await heal(scene);
      await until(() => hasQuarantine(scene.victim));
    },
  },
  {
    name: "was forgotten, and has quarantined its data",
    async inject(scene) {
      const { cluster, victim, others } = scene;
      await isolate(scene);
      const flags = ["--admin", others.map(({ admin }) => admin).join(), "--secret-file", cluster.secretFile];
      await eventually(async () => {
        const { code, err } = await cli(["ring", "forget", victim.name, "--yes", ...flags]);
        expect(code, err).to.equal(0);
      });
      await heal(scene);
      await until(() => hasQuarantine(victim));
    },
    holds: ({ state }) => state === "no_ring" || state === "left",
  },
  {
    name: "has no peers, in a cluster of five with routing",
    members: 5,
    inject: isolate,
    holds: hasNoPeers,
    end: heal,
  },
  {
    name: "is frozen, in a cluster of five with routing",
    members: 5,
    isFrozen: true,
    async inject({ cluster, victim, others }) {
      victim.signal("SIGSTOP");
      for (const node of others) await until(async () => (await cluster.status(node)).peers.down === 1);
    },
    holds: ({ peers }) => peers.down >= 1,
    end: ({ victim }) => victim.signal("SIGCONT"),
  },
];

describe("faults: applications with default options, while one node", function () {
  this.timeout(900_000);
  const languages = Object.entries(LANGUAGES).filter(
    ([language]) => process.env["LANGUAGES"]?.split(",").includes(language) ?? true,
  );
  const drivers = new Map<keyof typeof DRIVERS, Driver>();

  before(() => {
    for (const name of new Set(languages.flatMap(([, names]) => names)))
      drivers.set(name, new Driver(DRIVERS[name]));
  });
  after(() => drivers.forEach((driver) => driver.close()));

  for (const [index, fault] of FAULTS.entries())
    it(fault.name, async () => {
      const cluster = new FaultCluster(
        { members: fault.members ?? 3, unjoined: 0, subnet: index + 1 },
        fault.disks,
      );
      let keepFiles = true;
      try {
        await cluster.bootstrap({ DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "2000", ...fault.env });
        const [victim, ...others] = cluster.nodes as [FaultNode, FaultNode, FaultNode, ...FaultNode[]];
        const scene = { cluster, victim, others };
        await fault.prepare?.(scene);
        await waitForConvergence(cluster, WAIT_TIMEOUT_MS);
        const applications = await runThrough(fault, scene);
        expect(await judge(fault, scene, applications), `see ${cluster.directory}`).to.deep.equal([]);
        keepFiles = false;
      } finally {
        await cluster.remove({ keepFiles });
      }
    });

  async function runThrough(fault: LongFault, scene: Scene): Promise<BusyApplication[]> {
    const { cluster, victim } = scene;
    const balancer = await startBalancer(cluster.nodes);
    const endpoints = cluster.nodes.map((node) => node.url("http"));
    const routing = cluster.nodes.length > 3;
    const keys = await Promise.all(
      languages.map(async ([language]) => (routing ? findVictimsCart(language, scene) : language)),
    );
    const applications = languages.map(
      ([, [direct, balanced]], i) =>
        new BusyApplication(keys[i]!, [
          { name: "every node", driver: drivers.get(direct)!, endpoints, ...(routing && { routing }) },
          {
            name: "one address",
            driver: drivers.get(balanced)!,
            endpoints: [balancer.url],
            ...(routing && { routing }),
          },
        ]),
    );
    const holds = async (): Promise<boolean> =>
      fault.holds(await cluster.status(fault.isFrozen ? scene.others[0] : victim));
    async function inject(): Promise<number> {
      await until("the applications are busy", () => applications.every(({ isBusy }) => isBusy));
      await fault.inject(scene);
      await eventually(`${victim.name} ${fault.name}`, holds);
      for (const application of applications) application.faultDetected();
      return performance.now();
    }
    try {
      const [detectedMs] = await Promise.all([inject(), ...applications.map((each) => each.run())]);
      console.log(`      the fault has lasted ${Math.round((performance.now() - detectedMs) / 1_000)} s`);
      expect(await holds(), "the fault has lasted until the end").to.equal(true);
      if (!fault.isFrozen) await expectRoutingFollowsReadiness(scene);
    } finally {
      balancer.close();
    }
    return applications;
  }
});

/** Returns a key that begins with `prefix`, and whose cart has the victim as its first owner. */
async function findVictimsCart(prefix: string, { cluster, victim }: Scene): Promise<string> {
  for (let i = 0; ; i++)
    if ((await cluster.ownersOf("carts", `${prefix} ${i}`))[0] === victim) return `${prefix} ${i}`;
}

/** A routed request bypasses the load balancer, so a node that would be taken out of it must refuse that request. */
async function expectRoutingFollowsReadiness({ cluster, victim, others }: Scene): Promise<void> {
  const headers = { [CLUSTER_HEADER]: (await cluster.status(others[0])).clusterId };
  const { ok: isReady } = await fetch(`http://${victim.admin}/readyz`);
  const { status } = await fetch(`${victim.url("http")}/v1/time`, { headers });
  expect(status, "the status of a routed request").to.equal(isReady ? 200 : 421);
}

/** Ends the fault, prints the failed calls, and returns all that must not have happened. */
async function judge(fault: LongFault, scene: Scene, applications: BusyApplication[]): Promise<string[]> {
  const { cluster, victim, others } = scene;
  if (fault.end !== undefined) {
    await fault.end(scene);
    await eventually(async () => (await cluster.status(victim)).state === "serving");
    await waitForConvergence(cluster, WAIT_TIMEOUT_MS);
  }
  const violations: string[] = [];
  const reader = new DynamoClient({ endpoints: [others[0].url("http")], timeoutMs: 30_000 });
  for (const application of applications) violations.push(...(await application.check(reader)));
  reader.close();
  for (const name of ["every node", "one address"]) {
    const tallies = applications.flatMap((application) =>
      [...application.tallies].flatMap(([client, tally]) => (client.name === name ? [tally] : [])),
    );
    const failures = tallies.flatMap((tally) => tally.failures);
    const summary = `${name}: ${failures.length} of ${tallies.reduce((sum, { calls }) => sum + calls, 0)} calls failed`;
    const examples = [...new Set(failures)].slice(0, 5);
    console.log([`      ${summary}`, ...examples].join("\n        "));
    if (failures.length > 0 && name === "every node") violations.push(summary);
  }
  return violations;
}
