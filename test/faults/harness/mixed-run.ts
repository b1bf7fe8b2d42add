import { setTimeout as pause } from "node:timers/promises";
import { awaitHints } from "../../../cli/backup/completeness.ts";
import type { AdminQuotas } from "../../../common/api/admin.ts";
import type { AdminCluster } from "../../../common/api/cluster.ts";
import { BackupLoad, readBackup } from "../../support/load/backup-load.ts";
import { allFaults } from "./catalog/all-faults.ts";
import { wipeIfCorrupt } from "./catalog/disks.ts";
import { none } from "./catalog/processes.ts";
import type { Violation } from "../../support/load/checker.ts";
import { checkRingSettled } from "../../support/real/convergence.ts";
import { FaultCluster } from "../../support/real/fault-cluster.ts";
import { FaultLoad } from "../../support/load/fault-load.ts";
import type { FaultNode } from "../../support/real/fault-node.ts";
import {
  type Analysis,
  analyze,
  type Coverage,
  formatViolation,
  type RunResult,
  saveHistories,
  summarizeWorkload,
} from "./fault-run.ts";
import type { Fault } from "./fault.ts";
import { FeatureLoad } from "./feature-load.ts";
import { RingChangeLoad } from "../../support/load/ring-change-load.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { BUCKET, BUCKETS } from "../../support/load/workloads/features.ts";
import { eventually } from "../../support/until.ts";

/**
 * Tests the features against each other. One cluster serves plain keys, documents, items, expiring values and
 * Redis clients under a quota, without a break, while it goes through the faults of the catalog. A backup starts
 * with each fault unless one is running, the ring changes during every other fault, and tombstones are collected
 * in between. At the end, the cluster, every complete backup and a restored cluster are checked against the
 * entire history.
 */
export interface MixedRunOptions {
  /** For how long faults are injected. The run takes longer if it still lacks a kind of fault, a backup, a join or a leave. */
  readonly durationMs: number;
  /** Ends the faults early. */
  readonly signal?: AbortSignal;
  readonly random: SeededRandom;
  readonly progress: (line: string) => void;
}

/** Power loss needs disks on which the other faults cannot be injected. */
const FAULTS = allFaults.filter((fault) => fault.disks !== "volatile" && fault !== none);
const FAULT_MS = [4_000, 14_000] as const;
const MAX_EXTRA_FAULTS = 12;
const FAULTS_PER_GC = 7;
/** Enough for two rounds, since one that was in progress during the fault is aborted. */
const MAX_GC_WAIT_MS = 100_000;
const W = 2;
const SCRUB_MS = 20_000;
const ENV = {
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "5000",
  // The shortest grace period that is safe with stalled connections, and the longest timeout that it allows.
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "40000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "20000",
  DYNAMOKV_SCRUB_INTERVAL_MS: String(SCRUB_MS),
};
const MAX_WAIT_MS = 300_000;
const POLL_MS = 1_000;

/** A failed run retains the nodes' logs and databases, the backups and the history, and reports where. */
export async function runMixed(options: MixedRunOptions): Promise<RunResult> {
  const cluster = new FaultCluster({ members: 5, unjoined: 2 }, "small");
  let keepFiles = true;
  try {
    await cluster.bootstrap(ENV);
    for (const bucket of BUCKETS) await cluster.command(["bucket", "set", bucket, "--quota-bytes", "1GiB"]);
    const result = await new MixedRun(cluster, options).run();
    keepFiles = result.failures.length > 0;
    return result;
  } finally {
    await cluster.remove({ keepFiles });
    if (keepFiles) options.progress(`node logs and databases: ${cluster.directory}`);
  }
}

/** A run proves nothing about an operation that was never acknowledged, or a check that was never made. */
export function findGaps(coverage: Coverage): string[] {
  return Object.entries(coverage).flatMap(([subject, counts]) =>
    Object.keys(counts)
      .filter((name) => counts[name] === 0)
      .map((name) => `invalid run: ${subject}: 0 ${name}`),
  );
}

class MixedRun {
  readonly #cluster: FaultCluster;
  readonly #options: MixedRunOptions;
  readonly #plain: FaultLoad;
  readonly #features: FeatureLoad;
  readonly #backups: BackupLoad;
  readonly #startedMs = performance.now();
  readonly #analysis: Analysis = { convergeMs: null, violations: new Map(), failures: [] };
  /** Those of the plain keys in backups and in the restored cluster. */
  readonly #backupViolations: Violation[] = [];
  readonly #counts = {
    faults: { injected: 0 },
    ring: { "changes completed": 0, "nodes joined": 0, "nodes left": 0 },
    "tombstone GC": { "rows purged between faults": 0 },
    backups: { checked: 0, "keys checked": 0, "keys restored": 0 },
    quotas: { "keys counted": 0 },
  };

  constructor(cluster: FaultCluster, options: MixedRunOptions) {
    this.#cluster = cluster;
    this.#options = options;
    this.#plain = new FaultLoad({
      bucket: BUCKET,
      sides: cluster.nodes.map((node) => ({ name: node.name, nodes: [node] })),
      quorums: { r: 2, w: W },
      mayBeNonMember: true,
      sessions: 1,
      maxThinkMs: 8_000,
    });
    this.#features = new FeatureLoad(cluster.nodes, this.#plain.log);
    this.#backups = new BackupLoad(cluster);
  }

  async run(): Promise<RunResult> {
    const loads = [this.#plain, this.#features];
    let loadEndedMs = 0;
    for (const load of loads) load.start();
    try {
      try {
        await this.#injectFaults();
      } finally {
        await Promise.all([...loads, this.#backups].map((load) => load.stop()));
        loadEndedMs = performance.now();
      }
      await this.#checkCluster();
      await this.#checkBackups();
    } catch (error) {
      this.#analysis.failures.push(String(error));
    } finally {
      this.#features.close();
    }
    return this.#result(loadEndedMs);
  }

  async #injectFaults(): Promise<void> {
    const { durationMs, signal, random } = this.#options;
    const queue: Fault[] = [];
    let [sinceGc, extraFaults] = [0, 0];
    while (extraFaults < MAX_EXTRA_FAULTS) {
      if (signal?.aborted === true) break;
      if (performance.now() - this.#startedMs > durationMs && this.#counts.faults.injected >= FAULTS.length) {
        if (this.#backups.complete.length > 0 && findGaps({ ring: this.#counts.ring }).length === 0) break;
        extraFaults += 1;
      }
      if (queue.length === 0) queue.push(...random.shuffled(FAULTS));
      const fault = queue.pop()!;
      await this.#inject(fault, Math.round(random.logUniform(...(fault.durationMs ?? FAULT_MS))));
      sinceGc += 1;
      // The scrub must find flipped bits before another replica is damaged, or the data is legitimately lost.
      const isLatent = fault.name.startsWith("bit rot");
      if (!isLatent && sinceGc < FAULTS_PER_GC) continue;
      await Promise.all([this.#waitForGc(MAX_GC_WAIT_MS), pause(isLatent ? 2 * SCRUB_MS : 0)]);
      await this.#waitForRecovery();
      sinceGc = 0;
    }
    if (this.#counts["tombstone GC"]["rows purged between faults"] === 0) await this.#waitForGc(MAX_WAIT_MS);
  }

  async #inject(fault: Fault, durationMs: number): Promise<void> {
    const cluster = this.#cluster;
    const { faults, ring } = this.#counts;
    cluster.shuffle({ membersFirst: true });
    const [before, order] = [cluster.members, cluster.nodes.map(({ index }) => index)];
    const changes = faults.injected % 2 === 0 ? new RingChangeLoad(cluster) : undefined;
    faults.injected += 1;
    this.#report(
      `fault ${faults.injected}: ${fault.name}, ${durationMs} ms${changes ? ", ring changes" : ""}; members ` +
        `${before
          .map(({ index }) => index)
          .toSorted((a, b) => a - b)
          .join()}; victims in the order ${order.join()}`,
    );
    changes?.start();
    try {
      // A backup pauses for a few seconds before it scans, so the fault may precede or interrupt the scan.
      this.#backups.start();
      await pause(Math.random() * 4_000);
      const [heal] = await Promise.all([
        fault.inject({ cluster, load: this.#plain, durationMs }),
        pause(durationMs),
      ]);
      await heal();
      await changes?.waitUntilSettled(MAX_WAIT_MS);
      await this.#waitForRecovery();
    } finally {
      ring["changes completed"] += (await changes?.stop())?.completed ?? 0;
      this.#analysis.failures.push(...(changes?.failures ?? []));
    }
    ring["nodes joined"] += cluster.members.filter((node) => !before.includes(node)).length;
    ring["nodes left"] += before.filter((node) => !cluster.members.includes(node)).length;
  }

  /** W=2 tolerates the loss of only one disk, so each fault must be repaired before the next. */
  async #waitForRecovery(): Promise<void> {
    const cluster = this.#cluster;
    await eventually(
      "the ring has settled",
      async () => {
        for (const node of cluster.nodes) await wipeIfCorrupt(node);
        const unsettled = await checkRingSettled(cluster);
        if (unsettled !== "") throw new Error(unsettled);
      },
      { timeoutMs: MAX_WAIT_MS },
    );
    for (const node of cluster.members)
      await eventually(
        `node ${node.index} is serving`,
        async () => {
          await wipeIfCorrupt(node);
          const { state, stateReason } = await cluster.status(node);
          if (state !== "serving") throw new Error(`it is ${state}: ${stateReason}`);
        },
        { timeoutMs: MAX_WAIT_MS },
      );
    await eventually(
      "the hints are delivered",
      async () => {
        const fetchCluster = () => cluster.admin<AdminCluster>(cluster.members[0]!, "cluster");
        // With W = 1, every undelivered hint causes a warning.
        const { warnings } = await awaitHints(fetchCluster, { replicas: 3, writeQuorum: 1 });
        if (warnings.length > 0) throw new Error(warnings.join(", "));
      },
      { timeoutMs: MAX_WAIT_MS },
    );
  }

  /**
   * Waits until every member has purged tombstones. A round needs all members and a stable ring for longer than
   * the pause between two faults. On a busy machine, stalls abort many rounds, so a timeout is not a failure.
   */
  async #waitForGc(timeoutMs: number): Promise<void> {
    this.#report("waiting for tombstone GC");
    const { members } = this.#cluster;
    const deadlineMs = performance.now() + timeoutMs;
    const before = await Promise.all(members.map(countPurgedRows));
    let purged: number[];
    do {
      await pause(2 * POLL_MS);
      const counts = await Promise.all(members.map(countPurgedRows));
      purged = counts.map((count, i) => (count > before[i]! ? count - before[i]! : 0));
    } while (purged.includes(0) && performance.now() < deadlineMs);
    this.#counts["tombstone GC"]["rows purged between faults"] += purged.reduce((sum, count) => sum + count);
  }

  async #checkCluster(): Promise<void> {
    this.#report("waiting for convergence, then reading every key");
    await analyze(this.#cluster, this.#plain, { maxConvergeMs: MAX_WAIT_MS, analysis: this.#analysis });
    const member = this.#cluster.members[0]!;
    await this.#features.checkWatches();
    await this.#features.readBack(member);
    const { buckets } = await this.#cluster.admin<AdminQuotas>(member, "quotas");
    this.#counts.quotas["keys counted"] = buckets.reduce((sum, { keys }) => sum + keys, 0);
  }

  async #checkBackups(): Promise<void> {
    const { directory, complete, errors } = this.#backups;
    const { backups: counts } = this.#counts;
    this.#report(
      `checking ${complete.length} complete backups; ${errors.length} others failed or are incomplete`,
    );
    for (const error of errors) this.#options.progress(`  ${error}`);
    const record = (violations: readonly Violation[], source: string): void => {
      for (const each of violations)
        this.#backupViolations.push({ ...each, detail: `${each.detail} (${source})` });
    };
    for (const manifest of complete) {
      const backup = await readBackup(directory, manifest);
      record(this.#plain.checkBackup(backup), `backup ${backup.id}`);
      this.#features.checkBackup(backup);
      counts.checked += 1;
      counts["keys checked"] += manifest.keys;
      if (manifest !== complete.at(-1)) continue;
      this.#report(`restoring ${backup.id} into a new cluster`);
      await this.#backups.restore(manifest, async (node) => {
        record(await this.#plain.checkRestored([node], backup), "restored cluster");
        await this.#features.readBack(node, backup);
      });
      counts["keys restored"] = manifest.keys;
    }
  }

  #result(loadEndedMs: number): RunResult {
    const plain = this.#plain;
    const { histories } = this.#features;
    const { convergeMs, violations } = this.#analysis;
    const coverage: Coverage = Object.fromEntries([
      ...plain.workloads.map(({ name, history, readChecker }) => {
        const deletes = history
          .writes()
          .filter(({ kind, status }) => kind === "delete" && status === "ok").length;
        const counts = { puts: history.acknowledged - deletes, ...(name === "deletes" && { deletes }) };
        return [`plain ${name}`, { ...counts, reads: readChecker.reads }] as const;
      }),
      ...histories.map((history) => [history.feature.name, history.coverage] as const),
      ...Object.entries(this.#counts),
    ]);
    const failures = [
      ...this.#analysis.failures,
      ...[...histories.flatMap((history) => history.violations), ...this.#backupViolations].map(
        formatViolation,
      ),
      ...findGaps(coverage),
    ];
    if (failures.length > 0)
      saveHistories(this.#cluster, plain, { name: "mixed", failures, others: histories });
    const summarize = (name: string, reads: number, found: readonly Violation[]) =>
      [
        name,
        summarizeWorkload({ name, readChecker: { reads, staleReads: 0, maxSiblings: 0 } }, plain, found),
      ] as const;
    return {
      at: new Date().toISOString(),
      nodeVersion: process.version,
      fault: "mixed",
      w: W,
      faultMs: Math.round(loadEndedMs - this.#startedMs),
      wallMs: Math.round(performance.now() - this.#startedMs),
      workloads: Object.fromEntries([
        ...plain.workloads.map(
          (each) => [each.name, summarizeWorkload(each, plain, violations.get(each.name) ?? [])] as const,
        ),
        ...histories.map((each) => summarize(each.feature.name, each.coverage["reads"]!, each.violations)),
        summarize("backups", 0, this.#backupViolations),
      ]),
      sides: plain.log.summary(this.#startedMs, loadEndedMs),
      convergeMs: convergeMs === null ? null : Math.round(convergeMs),
      coverage,
      failures,
    };
  }

  #report(step: string): void {
    const checkers = [
      ...this.#plain.workloads.map(({ readChecker }) => readChecker),
      ...this.#features.histories,
    ];
    const violations = checkers.flatMap((each) => each.violations);
    const first = violations.length === 0 ? "" : `, first ${formatViolation(violations[0]!)}`;
    const operations = this.#plain.log.all().filter(({ status }) => status === "ok").length;
    const time = new Date().toISOString().slice(11, 19);
    this.#options.progress(
      `${time} ${step} (${operations} operations succeeded, ${violations.length} violations${first})`,
    );
  }
}

/** Returns NaN if the node does not respond, for example because it is replacing a corrupt database. */
async function countPurgedRows({ admin }: FaultNode): Promise<number> {
  try {
    const response = await fetch(`http://${admin}/metrics`, { signal: AbortSignal.timeout(5_000) });
    const sample = /^dynamokv_tombstone_gc_rows_total\{result="purged"\} (\d+)$/m.exec(await response.text());
    return Number(sample?.[1] ?? 0);
  } catch {
    return Number.NaN;
  }
}
