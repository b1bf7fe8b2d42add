import { decodeRecord } from "../../../node/core/version/codec.ts";
import { visibleValues } from "../../../node/core/version/kind.ts";
import { checkConditionalRequests, checkTokens, type Rollback } from "../checkers/conditional-requests.ts";
import { rowKeyFor } from "../checkers/durable-records.ts";
import type { Allows } from "../checkers/excuses.ts";
import { MAX_TIME_ERROR_MS } from "../checkers/expiry.ts";
import type { Finding } from "../checkers/key-history.ts";
import type { KeyLoss } from "../checkers/lost-nodes.ts";
import type { Forgery } from "../checkers/verdicts.ts";
import type { Cluster } from "../cluster.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import { CONDITIONAL_PREFIX, LATEST_PREFIX, LWW_PREFIX } from "./bucket.ts";
import * as commands from "./conditional-commands.ts";
import type { Answer, Command, Condition, Tagged } from "./conditional-commands.ts";
import { ConditionalHistory } from "./conditional-history.ts";
import { SharedKey } from "./conditional-shared-key.ts";
import { allOf, inBursts, type Workload } from "./workload.ts";

/** What a client knows when it chooses a write. */
interface Choice {
  /** No sum of other requests' amounts equals this one, even if they count twice. */
  readonly amount: number;
  readonly ttlMs: number;
  /** Usually the last value that a client has seen. */
  readonly condition: Condition;
  readonly lastToken: string;
  readonly scriptMs: number;
}

const word = ({ amount }: Choice): string => `"v${amount}"`;
const existing = ({ condition }: Choice): Condition => (condition === "absent" ? "present" : condition);

const ABORTED = { name: "aborted SET", specify: () => ({ reply: "aborted" }) };
const acquire = (c: Choice): Command =>
  commands.script(commands.setIf(undefined, word(c), c.ttlMs), "acquire", [word(c), c.ttlMs], c.scriptMs);
const extend = ({ lastToken, ttlMs, scriptMs }: Choice): Command =>
  commands.script(
    { ...commands.setIf(lastToken, lastToken, ttlMs), name: `extend ${lastToken}` },
    "extend",
    [lastToken, ttlMs],
    scriptMs,
  );

/** The writes for each kind of key. */
const WRITES = {
  register: [
    (c) => commands.put(c.condition, word(c), c.ttlMs),
    (c) => commands.put(c.condition, word(c), c.ttlMs),
    (c) => commands.put("absent", word(c), c.ttlMs),
    (c) => commands.remove(existing(c)),
  ],
  lock: [
    (c) => commands.setIf(undefined, word(c), c.ttlMs),
    (c) => commands.setIf(undefined, word(c), c.ttlMs),
    (c) => commands.setIf(c.lastToken, word(c), c.ttlMs),
    (c) => commands.getSet(word(c), c.ttlMs),
    (c) => commands.set(word(c), c.ttlMs),
    (c) => commands.expire(c.ttlMs),
    (c) => commands.delIfEq(c.lastToken),
    () => commands.del(),
    () => commands.multiGet(),
  ],
  counter: [
    ...Array.from({ length: 6 }, () => (c: Choice) => commands.incrBy(c.amount)),
    (c) => commands.set(String(c.amount), c.ttlMs),
    (c) => commands.expire(c.ttlMs),
    () => commands.getDel(),
  ],
  hash: [
    (c) => commands.hIncrBy(c.amount),
    (c) => commands.hIncrBy(c.amount),
    (c) => commands.hSet("owner", `v${c.amount}`),
    (c) => commands.hSet(c.amount % 5 === 1 ? "total" : "owner", undefined),
    (c) => commands.expire(c.ttlMs),
  ],
  scriptedLock: [
    acquire,
    acquire,
    extend,
    (c) => commands.script(commands.delIfEq(c.lastToken), "release", [c.lastToken], c.scriptMs),
    (c) => commands.script(commands.multiGet(), "get", [], c.scriptMs),
    (c) => commands.script(ABORTED, "setAndAbort", [word(c)], c.scriptMs),
    () => commands.del(),
  ],
  scriptedCounter: [
    ...Array.from(
      { length: 4 },
      () => (c: Choice) => commands.script(commands.incrBy(c.amount), "add", [c.amount], c.scriptMs),
    ),
    (c) => commands.script(ABORTED, "setAndAbort", [-c.amount], c.scriptMs),
    (c) => commands.incrBy(c.amount),
    (c) => commands.expire(c.ttlMs),
  ],
} satisfies Record<string, readonly ((choice: Choice) => Command)[]>;

type KeyKind = keyof typeof WRITES;

const BUSY_KEYS = 3;
/** More than a node remembers promises for. */
const QUIET_KEYS = 8;
const CLIENTS = 3;
/** With `CLIENTS`, this keeps the sum of all amounts a safe integer. */
const REQUESTS_PER_BURST = 5;
const MAX_QUIET_REQUESTS = 20;
const RING_POLL_MS = 100;
const MAX_BACKOFF_MS = 600;
/** Longer than a run. */
const LONG_TTL_MS = 3_600_000;
const TTLS_MS = [[Infinity], [Infinity], [30, 200, 1_500], [200, 1_500, LONG_TTL_MS, Infinity]];

/**
 * The workload of conditional requests: a few keys that clients compete for, some that they touch once or twice, and
 * one that also gets plain writes.
 */
export function conditionalClients(cluster: Cluster): Workload {
  const keys = Array.from({ length: BUSY_KEYS + QUIET_KEYS }, (_, i) => {
    const random = cluster.random.fork("conditional key", i);
    const kind = random.pick<KeyKind>(["register", "register", "register", "lock", "counter", "hash"]);
    const isHttp = kind === "register";
    const prefix = isHttp ? random.pick([CONDITIONAL_PREFIX, CONDITIONAL_PREFIX, LATEST_PREFIX]) : LWW_PREFIX;
    const key = `${prefix}-${kind}${isHttp && random.chance(0.25) ? "/" : ""}${i}`;
    return new ConditionalKey(cluster, { key, kind, isBusy: i < BUSY_KEYS }, random);
  });
  return allOf([...keys, new SharedKey(cluster)]);
}

/** The workload of scripts: a lock and a counter that clients compete for, also with ordinary commands. */
export function scriptClients(cluster: Cluster): Workload {
  return allOf(
    (["scriptedLock", "scriptedCounter"] as const).map(
      (kind) =>
        new ConditionalKey(
          cluster,
          { key: `${LWW_PREFIX}-${kind}`, kind, isBusy: true },
          cluster.random.fork(kind),
        ),
    ),
  );
}

/** The clients of a key whose writes are all conditional. */
class ConditionalKey implements Workload {
  readonly #cluster: Cluster;
  readonly #random: SeededRandom;
  readonly #history: ConditionalHistory;
  readonly #kind: KeyKind;
  readonly #isBusy: boolean;
  readonly #ttlsMs: readonly number[];
  readonly #readRatio: number;
  readonly #seen: Tagged[] = [];
  #lastToken = "none";
  #lastAmount: number | undefined;
  #count = 0;

  constructor(
    cluster: Cluster,
    { key, kind, isBusy }: { key: string; kind: KeyKind; isBusy: boolean },
    random: SeededRandom,
  ) {
    this.#cluster = cluster;
    this.#random = random;
    this.#history = new ConditionalHistory(cluster, key);
    this.#kind = kind;
    this.#isBusy = isBusy;
    this.#ttlsMs = random.pick(TTLS_MS);
    this.#readRatio = random.pick([0.15, 0.3, 0.55]);
  }

  async run(): Promise<void> {
    let isRunning = true;
    const bursts = this.#runBursts().then(() => (isRunning = false));
    if (!this.#isBusy && this.#cluster.scenario.disasters !== undefined)
      await this.#followRecovery(() => isRunning);
    await bursts;
  }

  /**
   * Gives a quiet key a value, and after a disaster uses it as soon as the ring changes. A new owner that lacks the
   * value would otherwise get it from anti-entropy before any request could notice.
   */
  async #followRecovery(isRunning: () => boolean): Promise<void> {
    const cluster = this.#cluster;
    for (let n = 0; n < 3; n++) await this.#request(100);
    let epoch = 0;
    while (isRunning() && this.#count < MAX_QUIET_REQUESTS) {
      await cluster.sleep(RING_POLL_MS);
      const latest = cluster.lostNodes.latestRing(cluster.hosts)!.epoch;
      if (cluster.hasHadDisaster && latest !== epoch) await this.#request(RING_POLL_MS);
      epoch = latest;
    }
  }

  #runBursts(): Promise<void> {
    const [clients, count] = this.#isBusy ? [CLIENTS, REQUESTS_PER_BURST] : [1, 1];
    return inBursts(this.#cluster, async (burstMs) => {
      const random = this.#random.fork("burst", this.#count);
      // Either the requests queue up behind each other, or most have the key to themselves.
      const maxThinkMs = random.pick([20, 200, burstMs]) / count;
      await this.#cluster.sleep(random.between(0, burstMs - count * maxThinkMs));
      const runClient = async (): Promise<void> => {
        for (let n = 0; n < count; n++) await this.#request(maxThinkMs);
      };
      await Promise.all([this.#history.retryLate(random), ...Array.from({ length: clients }, runClient)]);
    });
  }

  async check(): Promise<void> {
    // A record stays until the values that it replaced would have expired.
    const mustGo = this.#cluster.scenario.awaitsGc && !this.#ttlsMs.includes(LONG_TTL_MS);
    // This comes first, because a consistent get would clear away any proposal that was left behind.
    if (mustGo) await checkRemoved(this.#cluster, this.#history);
    const final = await this.#history.readFinal();
    judgeLinearizable(
      this.#cluster,
      this.#history,
      final === undefined ? [] : this.#forge(final.tagged!.text),
    );
  }

  /** Forges final answers: no value, one that has been replaced, and a counter with an amount twice. */
  #forge(text: string | undefined): [Forgery, Answer][] {
    const forge = (forgery: Forgery, reply: string): [Forgery, Answer] => [
      forgery,
      { kind: "answer", reply, isChange: false },
    ];
    const replaced = this.#seen.findLast((each) => each.text !== text)?.text;
    const isCounter = text !== undefined && this.#lastAmount !== undefined;
    return [
      ...(text === undefined ? [] : [forge("dropped write", "none")]),
      ...(replaced === undefined ? [] : [forge("revived write", replaced)]),
      ...(isCounter ? [forge("doubled increment", String(Number(text) + this.#lastAmount!))] : []),
    ];
  }

  async #request(maxThinkMs: number): Promise<void> {
    const n = this.#count++;
    const random = this.#random.fork(n);
    await this.#cluster.sleep(random.between(0, maxThinkMs));
    const choice: Choice = {
      amount: 3 ** n,
      ttlMs: random.pick(this.#ttlsMs),
      condition:
        random.pick([this.#seen.at(-1), this.#seen.at(-1), this.#seen.at(-2), "present" as const]) ??
        "absent",
      lastToken: this.#lastToken,
      scriptMs: random.fork("script").pick([0, 0, 1, 20, 100]),
    };
    const plain = { pr: random.chance(0.6) ? this.#cluster.majority : undefined };
    const command = random.chance(this.#readRatio)
      ? commands.get(random.chance(0.6) ? "consistent" : plain)
      : random.pick(WRITES[this.#kind])(choice);
    const answer = await this.#history.send(command);
    // Otherwise one outage would use up all requests.
    if (answer === undefined) await this.#cluster.sleep(random.between(0, MAX_BACKOFF_MS));
    if (answer?.isChange === true && command.name.startsWith("SET")) this.#lastToken = word(choice);
    if (answer?.isChange === true && command.name.startsWith("INCRBY")) this.#lastAmount = choice.amount;
    const seen = answer?.tagged;
    if (seen?.text !== undefined) this.#seen.push(seen);
  }
}

export function judgeLinearizable(
  { clocks, collectedMs, marks, unsettledUntilMs }: Cluster,
  history: ConditionalHistory,
  forgeries?: readonly [Forgery, Answer][],
): void {
  const onTooLarge = (): void => marks.hit("conditional history too large to search");
  history.judge(
    (requests, allows, losses) => {
      const ttlMarginMs = allows("clock skew") ? clocks.maxTtlMarginMs : 0;
      const rollbacks = losses.flatMap(toRollbacks);
      const goneMs = [...(collectedMs.get(rowKeyFor(history.key)) ?? []), ...losses.map(({ atMs }) => atMs)];
      const isUnsettled = requests.some(({ attempts }) =>
        attempts.some(({ startMs }) => startMs <= unsettledUntilMs),
      );
      const areGetsOrdered = history.key.startsWith(LWW_PREFIX) && !(isUnsettled && allows("unsettled read"));
      return (
        checkConditionalRequests(requests, { clocks, ttlMarginMs, rollbacks, areGetsOrdered, onTooLarge }) ??
        checkTokens(requests, goneMs)
      );
    },
    forgeries,
    true,
  );
}

/** The values that surviving owners had, committed or proposed. */
function toRollbacks({ atMs, fencedMs, records }: KeyLoss): Rollback[] {
  const proposals = records.flatMap(({ consensus }) =>
    consensus?.proposal ? decodeRecord(consensus.proposal) : [],
  );
  const values = [...records, ...proposals].map((record) => {
    const siblings = visibleValues(record, 0, simulatedHash);
    const { text } = commands.toTagged({ siblings });
    const expiryMs = siblings[0]?.lifetime.expiresAtMs ?? Infinity;
    return text === undefined ? undefined : { text, minExpiryMs: expiryMs, maxExpiryMs: expiryMs };
  });
  const distinct = new Map(values.map((value) => [`${value?.text} ${value?.minExpiryMs}`, value]));
  return [...distinct.values()].map((value) => ({ startMs: atMs, endMs: fencedMs, value }));
}

/** A minute until the record may go, and then two sweeps or a few rounds of tombstone GC. */
const REMOVAL_LIMIT_MS = 400_000;

/** C6: no disk keeps anything of a key that has no value. */
export async function checkRemoved(cluster: Cluster, history: ConditionalHistory): Promise<void> {
  const { clocks, expiry, hosts, loop, marks, members, verdicts } = cluster;
  const { key } = history;
  const answer = await history.sendTo(members[0]!, commands.get({ pr: undefined }), 8_000);
  if (answer === undefined || answer.tagged!.text !== undefined) return;
  const findRow = (allows: Allows): Finding | undefined => {
    const holder = hosts.find(({ disk }) =>
      [disk.data, disk.hints].some(({ rows }) => rows.has(rowKeyFor(key))),
    );
    const wasAhead = clocks.maxMs + clocks.maxTtlMarginMs > expiry.timeMs + MAX_TIME_ERROR_MS;
    if (holder === undefined || ((wasAhead || !expiry.isClusterTimeReliable) && allows("clock skew")))
      return undefined;
    return { kind: "tombstone_not_collected", detail: `${holder.id.slice(-2)} still has a record of it` };
  };
  const untilMs = loop.nowMs + REMOVAL_LIMIT_MS;
  while (findRow(() => true) !== undefined && loop.nowMs < untilMs) await cluster.sleep(2_000);
  if (verdicts.judge(key, findRow)) marks.hit("conditional key removed from all disks");
}
