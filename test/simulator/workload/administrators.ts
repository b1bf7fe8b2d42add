import {
  decodeDocument,
  EMPTY_ACL,
  mergeAclDocuments,
  resolveRules,
} from "../../../node/core/auth/acl-document.ts";
import { type AccessRules, type AccessUser, checkAccessRules } from "../../../node/core/auth/acl.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import type { BucketSettings } from "../../../node/core/ring/ring.ts";
import type { Cluster } from "../cluster.ts";
import { type FaultKind, LOSSLESS_FAULTS } from "../scenario.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { BUCKET, bucketAndKey, bucketOf } from "./bucket.ts";
import { callNode } from "./client-link.ts";
import { inBursts, type Workload } from "./workload.ts";

/** The workloads of administrators, who change the ACL and set quotas. */

const CHANGES_PER_BURST = 12;
const ACL_LIMIT_MS = 60_000;
const POLL_MS = 500;
const CLIENT_TIMEOUT_MS = 10_000;
const READ_ONLY = [{ name: "*", permissions: ["read"] }] as const;

/** What was done to a user, and whether any request to do so was acknowledged. */
type Changes = Map<"added" | "restricted" | "rotated" | "removed", boolean>;

/**
 * Adds users through random nodes. Others then restrict or remove a user, or give it another password, on whichever
 * node has that user, so changes conflict during network partitions. An acknowledged revocation must hold in the end,
 * and a user must remain unless somebody tried to remove it.
 */
export class AclChanges implements Workload {
  readonly #cluster: Cluster;
  readonly #users = new Map<string, Changes>();
  #count = 0;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    cluster.lostNodes.onStruck = () => this.#withdrawLostChanges();
  }

  /** A change is acknowledged once one node has stored it, so it survives a disaster only if a survivor has it too. */
  #withdrawLostChanges(): void {
    const documents = this.#cluster.hosts.flatMap(({ disk }) =>
      disk.access ? decodeDocument(disk.access) : [],
    );
    const { users } = resolveRules(documents.reduce(mergeAclDocuments, EMPTY_ACL));
    for (const [name, changes] of this.#users) {
      const user = users[name];
      const lost = user === undefined ? ["added"] : mayWrite(user) ? ["removed", "restricted"] : ["removed"];
      for (const change of changes.keys()) if (lost.includes(change)) changes.set(change, false);
    }
  }

  run(): Promise<void> {
    return inBursts(this.#cluster, (burstMs) =>
      Promise.all(Array.from({ length: CHANGES_PER_BURST }, () => this.#request(++this.#count, burstMs))),
    );
  }

  async check(): Promise<void> {
    const cluster = this.#cluster;
    const isConverged = (): boolean =>
      new Set(cluster.members.map(({ node }) => node!.acl.etag())).size === 1;
    const findViolation = (): string[] | undefined => {
      const { users } = cluster.members[0]!.node!.acl.rules();
      for (const [name, changes] of this.#users) {
        const user = users[name];
        if (user === undefined && changes.get("added") === true && !changes.has("removed"))
          return ["acl_change_lost", `${name} is missing`];
        if (user !== undefined && changes.get("removed") === true)
          return ["revocation_undone", `${name} was removed but exists`];
        if (user !== undefined && changes.get("restricted") === true && mayWrite(user))
          return ["revocation_undone", `${name} may write again`];
      }
      return isConverged() ? undefined : ["not_converged", "the members have different ACLs"];
    };
    for (let waitedMs = 0; findViolation() !== undefined && waitedMs < ACL_LIMIT_MS; waitedMs += POLL_MS)
      await cluster.sleep(POLL_MS);
    cluster.marks.hit("ACL checked after faults");
    const [kind, detail] = findViolation() ?? [];
    if (kind !== undefined) cluster.reportViolation(kind as "not_converged", detail!);
  }

  async #request(n: number, burstMs: number): Promise<void> {
    const cluster = this.#cluster;
    const random = cluster.random.fork("acl change", n);
    await cluster.sleep(random.between(0, burstMs));
    const host = random.pick(cluster.hosts);
    const invoke = async ({ acl, ring }: DynamoNode): Promise<void> => {
      if (!ring.isMember()) return;
      const { name, change, rules } = generateChange(acl.rules(), `user-${n}`, random.fork("change"));
      const changes: Changes = this.#users.get(name) ?? new Map();
      this.#users.set(name, changes.set(change, changes.get(change) ?? false));
      const result = await acl.replace(rules, acl.etag());
      const outcome = "kind" in result ? result.code : "acknowledged";
      cluster.trace.line(cluster.loop.nowMs, `${name} ${change} on ${host.id.slice(-2)}: ${outcome}`);
      if (!("kind" in result)) changes.set(change, true);
    };
    const call = {
      label: `ACL change ${n}`,
      timeoutMs: undefined,
      clientTimeoutMs: CLIENT_TIMEOUT_MS,
      invoke,
    };
    await callNode(cluster, host, call, random);
  }
}

function generateChange(current: AccessRules, newName: string, random: SeededRandom) {
  const users = new Map(Object.entries(current.users));
  const password = { sha256: Buffer.from(random.bytes(32)).toString("hex") };
  const isNew = users.size === 0 || random.chance(0.3);
  const name = isNew ? newName : random.pick([...users.keys()]);
  const change = isNew ? "added" : random.pick(["restricted", "rotated", "rotated", "removed"] as const);
  const user = users.get(name) ?? {
    passwords: [password],
    buckets: [{ name: "*", permissions: ["read", "write"] }],
  };
  if (change === "removed") users.delete(name);
  else if (change === "restricted") users.set(name, { ...user, buckets: READ_ONLY });
  else users.set(name, { ...user, passwords: [password] });
  return { name, change, rules: checkAccessRules({ ...current, users: Object.fromEntries(users) }) } as const;
}

function mayWrite({ buckets }: AccessUser): boolean {
  return buckets.some(({ permissions }) => permissions.includes("write"));
}

/** A count skips an unreadable row, and the next one follows after 50 times its duration, which faults lengthen. */
const USAGE_LIMIT_MS = 500_000;
/** A few refreshes of the usage, and well below the interval between counts. */
const EXACT_USAGE_LIMIT_MS = 20_000;
/** These leave no row unreadable, and change none behind the writer's back. */
const HARMLESS_FAULTS: ReadonlySet<FaultKind> = new Set([
  ...LOSSLESS_FAULTS,
  "kill",
  "power_loss",
  "power_loss_everywhere",
  "crash_in_commit",
]);
const USAGE_POLL_MS = 5_000;
const CONFIGURE_ATTEMPTS = 5;
const QUOTA_KEYS = 1_000_000;
/** Its values have TTLs only with the expiry workload. */
const BUCKET_NAME = new TextDecoder().decode(BUCKET);

/**
 * Gives the buckets of all workloads a quota, so that nodes count their keys during the faults. In the end, every
 * member must report as many keys as clients can read. The API servers enforce a quota, so no write is rejected here.
 */
export class Quotas implements Workload {
  readonly #cluster: Cluster;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  run(): Promise<void> {
    const cluster = this.#cluster;
    const names = new Set([...cluster.keys].map(bucketOf));
    return inBursts(cluster, async (burstMs) => {
      await this.#configure((buckets) => [
        ...buckets.filter(({ name }) => !names.has(name)),
        ...[...names].map((name) => ({
          ...buckets.find((each) => each.name === name),
          name,
          quotaKeys: QUOTA_KEYS,
        })),
      ]);
      await cluster.sleep(burstMs);
    });
  }

  async check(): Promise<void> {
    const cluster = this.#cluster;
    let problem = await this.#findWrongUsage();
    for (let waitedMs = 0; problem !== undefined && waitedMs < problem.limitMs; waitedMs += USAGE_POLL_MS) {
      await cluster.sleep(USAGE_POLL_MS);
      problem = await this.#findWrongUsage();
    }
    if (problem !== undefined && cluster.expiry.isClusterTimeReliable)
      cluster.reportViolation("usage_miscounted", problem.detail);
  }

  /** `limitMs` is how long the usage may stay wrong. */
  async #findWrongUsage(): Promise<{ detail: string; limitMs: number } | undefined> {
    const { members, keys, marks, scenario } = this.#cluster;
    // A finished count follows every write exactly, so the next count must not get to hide an error in that.
    const isExact =
      scenario.expiry === undefined && this.#cluster.combinations.hasOnlyFaults(HARMLESS_FAULTS);
    const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: 8_000 };
    if (members[0]!.node!.quotas.status().length === 0) return undefined;
    const visible: string[] = [];
    for (const key of keys) {
      const result = await execute(members[0]!.node!, {
        op: "get",
        ...bucketAndKey(key),
        requestId: "",
        options,
      });
      if (result.kind === "failed" && result.code !== "key_not_found") return undefined;
      if (result.kind === "read" && result.siblings.length > 0) visible.push(key);
    }
    marks.hit("usage checked");
    for (const { id, node } of members)
      for (const usage of node?.quotas.status() ?? []) {
        const expected = visible.filter((key) => bucketOf(key) === usage.name);
        if (usage.complete && usage.keys === expected.length) continue;
        const counted = `${usage.complete ? "" : "at least "}${usage.keys} keys in ${usage.name}`;
        return {
          detail: `${id.slice(-2)} counts ${counted}, but clients see ${expected.length}: ${expected.join(" ")}`,
          limitMs:
            isExact && usage.complete && usage.name === BUCKET_NAME ? EXACT_USAGE_LIMIT_MS : USAGE_LIMIT_MS,
        };
      }
    return undefined;
  }

  /** Gives up after a few attempts, because the ring may be changing or lack a majority. */
  async #configure(change: (buckets: readonly BucketSettings[]) => BucketSettings[]): Promise<void> {
    const cluster = this.#cluster;
    for (let attempt = 1; attempt <= CONFIGURE_ATTEMPTS; attempt++) {
      const random = cluster.random.fork("quotas", attempt);
      const invoke = async ({ ring, ringChanges, quotas }: DynamoNode): Promise<boolean> => {
        const current = ring.current();
        if (current === undefined || quotas.status().length > 0) return current !== undefined;
        const buckets = change(current.buckets ?? []);
        return (await ringChanges.configure({ epoch: current.epoch, buckets })).kind === "decided";
      };
      const call = { label: "set quotas", timeoutMs: undefined, clientTimeoutMs: 1_000, invoke };
      const response = await callNode(cluster, random.pick(cluster.hosts), call, random);
      if (response.kind === "response" && response.result) return;
      await cluster.sleep(random.between(0, 200));
    }
  }
}
