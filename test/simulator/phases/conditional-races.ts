import { TOMBSTONE_GC } from "../../../node/core/repair/gc-protocol.ts";
import { decodeEnvelope, decodeRequest, KIND } from "../../../node/core/rpc/messages.ts";
import { mergeAllReplicas, rowKeyFor } from "../checkers/durable-records.ts";
import { hasClockJumped } from "../checkers/expiry.ts";
import type { Cluster } from "../cluster.ts";
import { FaultExecutor } from "../faults/fault-executor.ts";
import { CONDITIONAL_PREFIX, LWW_PREFIX } from "../workload/bucket.ts";
import { checkRemoved, judgeLinearizable } from "../workload/conditional-clients.ts";
import { type Answer, type Command, get, plainPut, put, remove } from "../workload/conditional-commands.ts";
import { ConditionalHistory } from "../workload/conditional-history.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { awaitConvergence } from "./converge.ts";
import { reconnect, removeLimits } from "./settle.ts";

/**
 * Scripted races between conditional requests, each of which takes too many coincidences for random faults. A script
 * only arranges its race on a new key with three owners. The history is judged like any other.
 */

type Script = (race: Race, a: SimulatedHost, b: SimulatedHost, c: SimulatedHost) => Promise<void>;

/** The races that take seconds. */
export function checkOwnerRaces(cluster: Cluster): Promise<void> {
  return run(cluster, {
    lostResponse,
    restart: lateAccept("restart"),
    wipe: lateAccept("wipe"),
    slowAccept,
    readWithoutProposer,
    voteBeforeWipe,
    voteAfterWipe,
    repeatAfterWipe,
    ...(cluster.changesRing && { newOwners, acceptBeforeCutover }),
    readAfterRestarts,
    voteAfterCorruption,
    repeatAfterPlainPut,
    eviction: lateAccept("eviction"),
    redisGetsDuringCommit,
  });
}

/** The races with the sweep and with tombstone GC, which take minutes. */
export function checkRemovalRaces(cluster: Cluster): Promise<void> {
  if (cluster.hosts.some(hasClockJumped)) return Promise.resolve();
  const withGc = cluster.hasTombstoneGc && cluster.random.fork("removal race").chance(0.4);
  return run(cluster, { ...(withGc ? { unrepairedProposal } : { strandedProposal }), successiveLeases });
}

/** The response to the release of a lock is lost, and `b` repeats the release when the lock has its next holder. */
const lostResponse: Script = async (race, a, b) => {
  await race.create(a);
  // Overlapping requests make `b` leave the key to its first owner.
  await Promise.all([race.send(b, get("consistent")), race.send(b, get("consistent"))]);
  race.hold(a, [b], "response");
  const release = race.send(b, remove("present"));
  await race.atAccept(a, () => undefined);
  await Promise.all([release, race.create(a)]);
};

/** `a` gets its majority only after `b` has decided with `c`, and `c` has forgotten what it can. */
function lateAccept(fate: "restart" | "wipe" | "eviction"): Script {
  return async (race, a, b, c) => {
    const releaseVote = race.holdVotes(b, a);
    race.hold(a, [c], "conditional.prepare.batch");
    race.hold(b, [a], ...REQUESTS);
    const first = race.create(a);
    await race.sleep(STEP_MS);
    await race.create(b);
    if (fate === "restart") race.isolate(c, a);
    await (fate === "eviction" ? race.evictPromises(c) : race.restart(c, fate));
    await race.waitUntil(() => a.node!.recovery.countsForQuorum(c.id), RECOVERY_LIMIT_MS);
    releaseVote();
    await first;
  };
}

/** The prepare of `b` reaches `c` while that is writing the proposal of `a`. */
const slowAccept: Script = async (race, a, b, c) => {
  race.isolate(b, c);
  await race.sleep(STEP_MS);
  const first = race.create(a);
  await race.atAccept(a, () =>
    race.faults.inject({ kind: "slow_disk", node: c.id, slowness: 200, durationMs: 500 }),
  );
  await Promise.all([first, race.create(b)]);
};

/** Only `a` has its proposal. It serves a plain get, and is silent during a consistent one. */
const readWithoutProposer: Script = async (race, a, b, c) => {
  race.hold(a, [b, c], "conditional.accept.batch");
  const first = race.create(a);
  await race.sleep(STEP_MS);
  await race.send(a, get({ pr: undefined }));
  race.isolate(a);
  await first;
  await race.sleep(STEP_MS);
  await race.send(b, get("consistent"));
};

/** The same, but the others have restarted, and forgotten that they took part in the round of `a`. */
const readAfterRestarts: Script = async (race, a, b, c) => {
  await Promise.all([race.create(a), race.atAccept(a, () => race.isolate(a))]);
  for (const host of [b, c]) await race.restart(host, "restart");
  await race.sleep(TRANSFER_MS);
  await race.send(b, get("consistent"));
};

/** Only `a` has stored the proposal of `b` when it loses its disk. It recovers and decides, and then `c` votes. */
const voteBeforeWipe: Script = async (race, a, b, c) => {
  race.hold(b, [a], "forward");
  race.hold(a, [c], ...REQUESTS);
  const releaseAccept = race.hold(b, [c], "conditional.accept.batch");
  const first = race.create(b);
  await race.atAccept(b, () => race.faults.inject({ kind: "failing_commit", node: b.id, commits: 1 }));
  await race.sleep(STEP_MS);
  await race.restart(a, "wipe");
  await race.waitUntil(() => b.node!.recovery.countsForQuorum(a.id), RECOVERY_LIMIT_MS);
  await race.create(a);
  releaseAccept();
  await first;
};

/** `b` has missed a write, and reaches only `c`, which has lost it. */
const voteAfterWipe: Script = async (race, a, b, c) => {
  race.isolate(b, c);
  await race.create(a);
  race.isolate(c, b);
  await race.restart(c, "wipe");
  await race.create(b);
};

/** `b` has missed a write, and reaches only `c`, whose row is corrupt and is replaced with that of `b`. */
const voteAfterCorruption: Script = async (race, a, b, c) => {
  await race.create(a);
  await race.send(a, remove("present"));
  await race.sleep(STEP_MS);
  race.isolate(b);
  await race.create(a);
  await race.sleep(STEP_MS);
  race.isolate(c);
  const fault = { kind: "corrupt_row", database: "data" } as const;
  race.faults.damageRow(c, rowKeyFor(race.history.key), fault, race.cluster.random.fork("flip"));
  await race.restart(c, "restart");
  race.cluster.network.unblock(b.id, c.id);
  for (let i = 0; i < 3; i++) await Promise.all([race.create(b), race.sleep(RESTART_MS)]);
};

/** `b` has missed a write, and gets its repeat when `c` has recovered from `a`, which is gone. */
const repeatAfterWipe: Script = async (race, a, b, c) => {
  for (const host of race.cluster.hosts)
    if (host !== c) race.hold(host, [b], "conditional.accept.batch", "replicate");
  await race.create(a);
  race.hold(a, [c], "replicate");
  await race.restart(c, "wipe");
  await race.waitUntil(() => b.node!.recovery.countsForQuorum(c.id), RECOVERY_LIMIT_MS);
  race.isolate(a);
  await race.sleep(STEP_MS);
  await race.history.repeat(b);
};

/** `c` has missed a write, whose value a plain put then replaces on `a`. The two decide the repeat of that write. */
const repeatAfterPlainPut: Script = async (race, a, _, c) => {
  race.isolate(c);
  if ((await race.create(a)) === undefined) return;
  const read = await race.send(a, get("consistent"));
  if (read === undefined) return;
  await race.sleep(STEP_MS);
  race.isolate(a);
  await race.send(a, plainPut('"plain"', read.context!, { w: 1 }));
  race.cluster.network.unblock(a.id, c.id);
  await race.sleep(RESTART_MS);
  await race.history.repeat(a, race.history.requests[0]);
};

/** Only `a` has its commit. `b` reads it there and is slow to store it, and then `c` reads itself and `b`. */
const redisGetsDuringCommit: Script = async (race, a, b, c) => {
  const release = race.hold(a, [b, c], "replicate");
  race.hold(b, [c], "read", "read.batch");
  race.hold(c, [a], "read", "read.batch");
  const first = race.create(a);
  await race.sleep(STEP_MS);
  race.faults.inject({ kind: "slow_disk", node: b.id, slowness: 200, durationMs: 500 });
  for (const host of [b, c]) await race.send(host, get({ pr: race.cluster.majority }));
  release();
  await first;
};

/** Two owners leave after many rounds. Their successors have seen none of those ballots, and get a request twice. */
const newOwners: Script = async (race, a, b, c) => {
  const { cluster, history } = race;
  if (cluster.members.length < 5 || cluster.random.fork("new owners").chance(0.5)) return;
  // At its first contacts, `a` learns the highest ballots of all nodes.
  await race.restart(a, "restart");
  for (let i = 0; i < 10; i++) await race.send(a, get("consistent"));
  await race.create(a);
  await race.leave([a, b], c);
  race.isolate(c);
  await race.sleep(STEP_MS);
  const successor = cluster.host(cluster.preferenceList(history.key).owners.find((id) => id !== c.id)!);
  await race.send(successor, put("present", '"next"', Infinity));
  await history.repeat(successor);
};

/** `a` is leaving. After the transfer only `b` gets its proposal, and after the cutover `c` proposes without them. */
const acceptBeforeCutover: Script = async (race, a, b, c) => {
  const { hosts } = race.cluster;
  const phase = (): string | undefined => c.node!.ring.current()!.change?.phase;
  void race.leave([a], c);
  await race.waitUntil(() => phase() === "transfer", RECOVERY_LIMIT_MS);
  const releases = hosts.map((host) => race.hold(host, hosts, "ring.vote"));
  await race.sleep(TRANSFER_MS);
  const others = hosts.filter((host) => host !== b);
  race.hold(a, others, "conditional.accept.batch");
  race.hold(a, hosts, "replicate");
  const first = race.create(a);
  await race.sleep(STEP_MS);
  for (const release of releases) release();
  await race.waitUntil(() => phase() !== "transfer", RECOVERY_LIMIT_MS);
  race.isolate(a);
  race.isolate(b);
  await race.sleep(STEP_MS);
  await Promise.all([first, race.create(c)]);
};

/** `c` keeps a losing proposal while the key is created and deleted, and then misses the repairs and the purge. */
const unrepairedProposal: Script = async (race, a, b, c) => {
  const { hosts, network } = race.cluster;
  race.hold(c, hosts, "forward");
  await Promise.all([race.create(c), race.atAccept(c, () => race.isolate(c))]);
  await race.create(a);
  await race.send(a, remove("present"));
  network.hold((from, to, message) => {
    if (from !== c.id && to !== c.id) return false;
    if (message[0] === KIND.tombstone_gc)
      return decodeRequest(TOMBSTONE_GC, decodeEnvelope(message)).request.kind === "purge";
    return message[0] === KIND.replicate || message[0] === KIND["anti_entropy.roots"];
  });
  network.heal();
  await race.awaitRemoval(a, b);
  race.isolate(c);
  await race.sleep(PURGE_RETRIES_MS);
};

/**
 * `a` is cut off with a proposal for a lasting value, and may then leave the ring. The others grant a short lease, and
 * get the time to sweep it before `a` returns.
 */
const strandedProposal: Script = async (race, a, b, c) => {
  const { changesRing, marks } = race.cluster;
  await Promise.all([race.create(a), race.atAccept(a, () => race.isolate(a))]);
  if (changesRing && (await race.leave([a], b))) marks.hit("proposal stranded on a former owner");
  await race.sleep(TRANSFER_MS);
  if ((await race.send(b, put("absent", '"lease"', 100))) === undefined) return;
  marks.hit("proposal stranded on a silent owner");
  await race.awaitRemoval(b, c);
};

/** A lease is taken after its row was collected, and then, with the clocks set back, after a release and an expiry. */
const successiveLeases: Script = async (race, a, b, c) => {
  const { cluster, history } = race;
  const acquire = (host: SimulatedHost) =>
    race.send(host, put("absent", `"v${history.requests.length}"`, RESTART_MS));
  const shiftClocks = (byMs: number): Promise<void> => {
    for (const host of cluster.hosts) cluster.clusterTime.jump(host, byMs);
    return race.sleep(RECOVERY_LIMIT_MS);
  };
  await acquire(a);
  await race.awaitRemoval(a, b, c);
  await acquire(a);
  await race.send(a, remove("present"));
  await shiftClocks(-CLOCK_SHIFT_MS);
  await acquire(a);
  const repeated = history.requests.at(-1);
  race.isolate(a);
  await race.sleep(2 * RESTART_MS);
  await acquire(b);
  await history.repeat(c, repeated);
  cluster.network.heal();
  await shiftClocks(CLOCK_SHIFT_MS);
};

/** Too little for the nodes to suspend their sweeps. */
const CLOCK_SHIFT_MS = 15_000;
const REQUESTS = ["forward", "conditional.prepare.batch", "conditional.accept.batch", "replicate"] as const;
const TIMEOUT_MS = 8_000;
/** Enough for a step of a round. */
const STEP_MS = 100;
/** Enough for a node to reconnect. */
const RESTART_MS = 500;
const TRANSFER_MS = 3_000;
const RECOVERY_LIMIT_MS = 5_000;
const PURGE_RETRIES_MS = 10_000;
const CHANGE_LIMIT_MS = 60_000;
/** A record is kept for a minute. The sweep then runs within a minute, and a GC round takes less than two. */
const REMOVAL_LIMIT_MS = 180_000;

async function run(cluster: Cluster, scripts: Record<string, Script>): Promise<void> {
  await removeLimits(cluster);
  for (const [name, script] of Object.entries(scripts)) {
    await reconnect(cluster);
    const race = new Race(cluster, `${name.startsWith("redis") ? LWW_PREFIX : CONDITIONAL_PREFIX}-${name}`);
    const { history } = race;
    const [a, b, c, ...more] = cluster.preferenceList(history.key).owners.map((id) => cluster.host(id));
    if (c === undefined || more.length > 0 || cluster.violations.length > 0) return;
    await cluster.complete(`the race ${name}`, script(race, a!, b!, c));
    race.end();
    await awaitConvergence(cluster, `after the race ${name}`);
    // A read shows only the higher ranked of two conditional puts that have missed each other.
    const committed = mergeAllReplicas(cluster.hosts, history.key)?.siblings.filter(
      ({ rank, lifetime }) => rank !== undefined && rank.step > 0 && lifetime.expiresAtMs === Infinity,
    );
    await cluster.complete("the final get", history.readFinal());
    // An exemption removes the requests after it, and so the final get.
    const { length } = history.requests;
    history.judge((requests) =>
      (committed?.length ?? 0) > 1 && requests[length - 1]?.attempts[0]?.response !== undefined
        ? {
            kind: "not_linearizable",
            detail: "two conditional puts were committed without seeing each other",
          }
        : undefined,
    );
    judgeLinearizable(cluster, history);
    cluster.marks.hit("scripted race checked");
    if (cluster.scenario.awaitsGc) await cluster.complete("the removal", checkRemoved(cluster, history));
  }
}

/** The means of a script. */
class Race {
  readonly cluster: Cluster;
  readonly history: ConditionalHistory;
  readonly faults: FaultExecutor;

  constructor(cluster: Cluster, key: string) {
    this.cluster = cluster;
    this.history = new ConditionalHistory(cluster, key);
    this.faults = new FaultExecutor(cluster);
  }

  send(host: SimulatedHost, command: Command): Promise<Answer | undefined> {
    return this.history.sendTo(host, command, TIMEOUT_MS);
  }

  /** Puts a new value if the key has none. */
  create(host: SimulatedHost): Promise<Answer | undefined> {
    return this.send(host, put("absent", `"v${this.history.requests.length}"`, Infinity));
  }

  /** Holds back these messages until the result is called or the race ends. */
  hold(
    sender: SimulatedHost,
    receivers: readonly SimulatedHost[],
    ...kinds: (keyof typeof KIND)[]
  ): () => void {
    return this.cluster.network.hold(
      (from, to, message) =>
        from === sender.id &&
        receivers.some(({ id }) => id === to) &&
        kinds.some((kind) => KIND[kind] === message[0]),
    );
  }

  holdVotes(voter: SimulatedHost, proposer: SimulatedHost): () => void {
    const { network, rounds } = this.cluster;
    return network.hold((from, to) => from === voter.id && to === proposer.id && rounds.sending === "vote");
  }

  /** Acts just before the proposer sends its first accept. Resolves then, or when its request has timed out. */
  atAccept(proposer: SimulatedHost, act: () => void): Promise<void> {
    const { loop, rounds } = this.cluster;
    return new Promise((resolve) => {
      const finish = (): void => {
        cancel();
        rounds.onStep = () => undefined;
        resolve();
      };
      const cancel = loop.after(TIMEOUT_MS, finish);
      rounds.onStep = ({ step, node }) => {
        if (step !== "accept" || node !== proposer.id) return;
        act();
        finish();
      };
    });
  }

  /** Disconnects the host from all others, except one. */
  isolate(host: SimulatedHost, except?: SimulatedHost): void {
    const { hosts, network } = this.cluster;
    for (const other of hosts) if (other !== host && other !== except) network.disconnect(host.id, other.id);
  }

  restart({ id: node }: SimulatedHost, fate: "restart" | "wipe"): Promise<void> {
    const loss = { databases: ["data"], ageMs: 0, includesAcks: false } as const;
    this.faults.inject({
      node,
      downMs: 1,
      ...(fate === "wipe" ? { kind: "lost_database", ...loss } : { kind: "kill" }),
    });
    return this.sleep(RESTART_MS);
  }

  /** Has the host propose for enough other keys to replace both generations of its promises. */
  async evictPromises(host: SimulatedHost): Promise<void> {
    const { cluster, history } = this;
    const keys = Array.from({ length: 200 }, (_, i) => `${history.key}${i}`)
      .filter((key) => cluster.preferenceList(key).owners[0] === host.id)
      .slice(0, 2 * cluster.settings.maxPromises);
    await Promise.all(
      keys.map((key) => new ConditionalHistory(cluster, key).sendTo(host, get("consistent"), TIMEOUT_MS)),
    );
  }

  /** Resolves to whether the hosts have left the ring of `member` in time. */
  leave(hosts: readonly SimulatedHost[], member: SimulatedHost): Promise<boolean> {
    const { ring, ringChanges } = member.node!;
    const leaving = hosts.map(({ id }) => id);
    void ringChanges.submit({
      changeId: this.history.key,
      type: "leave",
      joining: [],
      leaving,
      epoch: ring.current()!.epoch,
    });
    return this.waitUntil(
      () => ring.current()!.members.every(({ id }) => !leaving.includes(id)),
      CHANGE_LIMIT_MS,
    );
  }

  sleep(durationMs: number): Promise<void> {
    return this.cluster.sleep(durationMs);
  }

  /** Resolves to whether the condition came true in time. */
  async waitUntil(isTrue: () => boolean, limitMs: number): Promise<boolean> {
    for (let poll = 0; poll < POLLS && !isTrue(); poll++) await this.sleep(limitMs / POLLS);
    return isTrue();
  }

  /** Gives these hosts the time to remove the key, which they may have reason to keep. */
  async awaitRemoval(...hosts: SimulatedHost[]): Promise<void> {
    const rowKey = rowKeyFor(this.history.key);
    await this.waitUntil(() => hosts.every(({ disk }) => !disk.data.rows.has(rowKey)), REMOVAL_LIMIT_MS);
  }

  end(): void {
    this.faults.stop();
    this.cluster.network.releaseAll();
  }
}

const POLLS = 500;
