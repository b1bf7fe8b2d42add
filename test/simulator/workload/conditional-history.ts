import type { RequestError } from "../../../node/core/coordinator/types.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { MAX_CLOCK_SKEW_MS } from "../../../node/core/version/lifetime.ts";
import type { Allows } from "../checkers/excuses.ts";
import type { Finding } from "../checkers/key-history.ts";
import type { KeyLoss } from "../checkers/lost-nodes.ts";
import type { Forgery } from "../checkers/verdicts.ts";
import type { Cluster } from "../cluster.ts";
import { hasFeature } from "../scenario.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { AttemptCounter, type NumberedAttempt } from "./attempt-counter.ts";
import { bucketAndKey } from "./bucket.ts";
import { callNode } from "./client-link.ts";
import { type Answer, type Command, get } from "./conditional-commands.ts";

export interface Request {
  readonly id: string;
  readonly command: Command;
  readonly firstSentMs: number | undefined;
  /** Those that reached a node. */
  readonly attempts: Attempt[];
  readonly counter: AttemptCounter;
}

/** The times are those at the node, because a client could be that fast. */
export interface Attempt {
  readonly number: number;
  readonly startMs: number;
  /** Undefined if the node died first. */
  readonly response?: Response;
}

export interface Response {
  readonly result: Answer | RequestError;
  readonly endMs: number;
  /** The lowest cluster time that any node read since the request's first attempt, and the highest ever. */
  readonly minClockMs: number;
  readonly maxClockMs: number;
}

/** `losses` are the disasters that may have set the key back. */
type Check = (
  requests: readonly Request[],
  allows: Allows,
  losses: readonly KeyLoss[],
) => Finding | undefined;

const MAX_ATTEMPTS = 3;
const MAX_DELAY_MS = 2_000;
const FINAL_ATTEMPTS = 5;
const FINAL_LATENCY_MS = 10;
const FINAL_TIMEOUT_MS = 8_000;
/** The other errors would blame a valid request. */
const EXPECTED_ERRORS: ReadonlySet<RequestError["code"]> = new Set([
  "outcome_unknown",
  "stamp_refused",
  "invalid_quorum",
  "too_many_siblings",
  "no_ring",
  "overloaded",
  "read_only",
  "quorum_unreachable",
  "coordinator_lost",
  "storage_failed",
] as const);

/** Sends the requests for one key, and records what the clients could see of them. */
export class ConditionalHistory {
  readonly key: string;
  readonly requests: Request[] = [];
  readonly #cluster: Cluster;
  readonly #random: SeededRandom;

  constructor(cluster: Cluster, key: string) {
    this.key = key;
    this.#cluster = cluster;
    this.#random = cluster.random.fork("conditional requests", key);
    cluster.keys.add(key);
    // A phase may read a key through a second history, which has seen none of its writes.
    const { conditionalKeys } = cluster.lostKeys;
    if (!conditionalKeys.has(key))
      conditionalKeys.set(key, { wasWritten: () => this.#wasWritten(), spans: () => this.#spans() });
  }

  /**
   * Sends a request through random nodes. An HTTP write is retried, also when its response was merely lost, and its
   * first attempt may arrive after the retries.
   */
  async send(command: Command): Promise<Answer | undefined> {
    const random = this.#random.fork(this.requests.length);
    const isStamped = command.kind === "HTTP write" && random.chance(0.8);
    const stampMs = Math.floor(this.#cluster.expiry.timeMs + random.pick([0, 0, 0, -300, 300]));
    // Such a stamp is refused at first, and plausible a moment later.
    const leadMs = random.fork("fast clock").chance(0.1) ? MAX_CLOCK_SKEW_MS + 50 : 0;
    const request = this.#add(command, isStamped ? stampMs + leadMs : undefined);
    const { counter } = request;
    if (command.kind !== "HTTP write") return toAnswer(await this.#attempt(request, counter.next()));
    const delayMs =
      isStamped && (random.chance(0.15) || leadMs > 0) ? random.skewed(1, MAX_DELAY_MS) : undefined;
    if (delayMs !== undefined) {
      const first = counter.next();
      this.#cluster.recordRequest(
        this.#cluster.loop.nowMs + delayMs + this.#cluster.scenario.requestTimeoutMs,
      );
      void this.#cluster.sleep(delayMs).then(() => this.#attempt(request, first));
    }
    for (;;) {
      const result = await this.#attempt(request, counter.next(), { isImpatient: isStamped });
      const isDone = result?.kind === "answer" ? random.chance(0.85) : result?.code === "outcome_unknown";
      // Without a stamp, nothing protects against a first attempt that is still on its way.
      const givesUp = counter.latest.ordinal === MAX_ATTEMPTS || (!isStamped && result === undefined);
      if (isDone || givesUp || random.chance(0.2)) return toAnswer(result);
      await this.#cluster.sleep(random.skewed(0.1, 300));
    }
  }

  /** Sends a request once, to this node. */
  async sendTo(host: SimulatedHost, command: Command, timeoutMs: number): Promise<Answer | undefined> {
    const request = this.#add(command, undefined);
    return toAnswer(await this.#attempt(request, request.counter.next(), { host, timeoutMs }));
  }

  /** Sends a request again, by default the latest, as if any answer to it had been lost. */
  async repeat(host: SimulatedHost, request = this.requests.at(-1)!): Promise<void> {
    await this.#attempt(request, request.counter.next(), { host });
  }

  /** Retries some earlier write, which its key may have forgotten by now. */
  async retryLate(random: SeededRandom): Promise<void> {
    const stamped = this.requests.filter(({ firstSentMs }) => firstSentMs !== undefined);
    if (stamped.length === 0) return;
    const request = random.pick(stamped);
    await this.#attempt(request, request.counter.next());
  }

  /** A consistent get in a healed cluster, which must succeed unless the key is lost. */
  async readFinal(): Promise<Answer | undefined> {
    // With long delays, rounds for different keys can keep evicting each other from the few promises of a node.
    this.#cluster.network.limitLatency(FINAL_LATENCY_MS);
    for (let i = 0; i < FINAL_ATTEMPTS; i++) {
      const host = this.#random.fork("final", this.requests.length).pick(this.#cluster.members);
      const answer = await this.sendTo(host, get("consistent"), FINAL_TIMEOUT_MS);
      if (answer !== undefined) return answer;
      await this.#cluster.sleep(1_000);
    }
    this.#cluster.verdicts.judge(this.key, (allows) =>
      this.#isLost() && allows("damaged row")
        ? undefined
        : { kind: "wrongly_rejected", detail: "a healed cluster serves no consistent get" },
    );
    return undefined;
  }

  /** Whether the key may be lost, and the ring reports that (data_lost in troubleshooting.md). */
  #isLost(): boolean {
    const { lostKeys, members } = this.#cluster;
    const { partition } = this.#cluster.preferenceList(this.key);
    const isReported = members.every(({ node }) =>
      node?.ring.current()?.loss?.damagedPartitions.includes(partition),
    );
    return isReported && lostKeys.mayBeLost(this.key);
  }

  #wasWritten(): boolean {
    return this.requests
      .flatMap(({ attempts }) => attempts)
      .map(({ response }) => toAnswer(response?.result))
      .some((answer) => answer?.isChange === true || answer?.tagged?.text !== undefined);
  }

  #spans(): { startMs: number; endMs: number }[] {
    return this.requests
      .flatMap(({ attempts }) => attempts)
      .map(({ startMs, response }) => ({ startMs, endMs: response?.endMs ?? Infinity }));
  }

  /**
   * Reports what `check` finds in the history. An event that the guarantees do not cover excuses only the responses
   * after it. If nothing is found, `check` is measured with each of `forgeries` as the last answer.
   *
   * A disaster is such an event if it has taken writes of the key. If all of them are conditional (`isLinearizable`), the
   * ring must have reported its partition, and `check` gets the losses to judge the later responses too.
   */
  judge(check: Check, forgeries: readonly (readonly [Forgery, Answer])[] = [], isLinearizable = false): void {
    const { exemptions, lostNodes, scenario, verdicts } = this.#cluster;
    const losses = !isLinearizable || lostNodes.isReported(this.key) ? lostNodes.lossesOf(this.key) : [];
    const unpredictable = losses.find(({ hasStrays }) => hasStrays || !isLinearizable);
    const exemption = exemptions.find(this.key, this.#spans());
    const checkCovered = (requests: readonly Request[]) => (allows: Allows) => {
      const excused = losses.length > 0 && allows("lost nodes") ? losses : [];
      const untilMs = Math.min(
        exemption !== undefined && allows(exemption.reason) ? exemption.sinceMs : Infinity,
        excused.length > 0 && unpredictable !== undefined ? unpredictable.atMs : Infinity,
      );
      return check(
        requests.map((request) => truncate(request, untilMs)).flatMap((request) => splitAt(request, excused)),
        allows,
        excused,
      );
    };
    if (!verdicts.judge(this.key, checkCovered(this.requests)) || !hasFeature(scenario, "default_quorums"))
      return;
    for (const [forgery, result] of forgeries) {
      const last = this.requests.at(-1)!;
      const attempts = last.attempts.map((each) => ({ ...each, response: { ...each.response!, result } }));
      verdicts.measure(
        "conditional_writes",
        forgery,
        checkCovered([...this.requests.slice(0, -1), { ...last, attempts }]),
      );
    }
  }

  #add(command: Command, firstSentMs: number | undefined): Request {
    const id = `${this.key}.${this.requests.length}`;
    const counter = new AttemptCounter(this.#cluster.scenario);
    const request = { id, command, firstSentMs, attempts: [], counter };
    this.requests.push(request);
    return request;
  }

  /** Resolves to undefined if the client got no response. */
  async #attempt(
    { id, command, firstSentMs, attempts, counter }: Request,
    numbered: NumberedAttempt,
    how: { host?: SimulatedHost; timeoutMs?: number; isImpatient?: boolean } = {},
  ): Promise<Response["result"] | undefined> {
    const cluster = this.#cluster;
    const { clocks, hosts, loop, marks, scenario, trace } = cluster;
    const { ordinal, number } = numbered;
    const random = this.#random.fork(id, ordinal);
    const { members } = cluster;
    const candidates = members.length > 0 && random.chance(0.9) ? members : hosts;
    const { host = random.pick(candidates), timeoutMs = scenario.requestTimeoutMs } = how;
    const label = `${id} ${command.name} (attempt ${number}) on ${host.id.slice(-2)}`;
    const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs };
    const envelope = { ...bucketAndKey(this.key), requestId: id, options, attempt: number, firstSentMs };
    const invoke = async (node: DynamoNode): Promise<Response["result"]> => {
      const attempt: Attempt = { number, startMs: loop.nowMs };
      attempts.push(attempt);
      trace.line(loop.nowMs, `${label} starts`);
      const checkLost = cluster.lostKeys.onRequest(this.key);
      const result = await command.send(node, envelope);
      const minClockMs = clocks.minSince(attempts[0]!.startMs);
      Object.assign(attempt, {
        response: { result, endMs: loop.nowMs, minClockMs, maxClockMs: clocks.maxMs },
      });
      trace.line(loop.nowMs, `${label}: ${describe(result)}`);
      if (result.kind === "answer") marks.hit("conditional request answered");
      else if (result.code === "key_lost") checkLost();
      else if (!EXPECTED_ERRORS.has(result.code))
        cluster.reportViolation("wrongly_rejected", `${label}: ${describe(result)}`);
      else marks.hit(result.maybeApplied ? "conditional request uncertain" : "conditional request failed");
      return result;
    };
    const clientTimeoutMs =
      how.isImpatient === true && random.chance(0.15) ? random.skewed(1, timeoutMs) : 3 * timeoutMs + 5_000;
    const call = await callNode(cluster, host, { label, timeoutMs, clientTimeoutMs, invoke }, random);
    counter.onResult(numbered, call);
    return call.kind === "response" ? call.result : undefined;
  }
}

export function toAnswer(result: Response["result"] | undefined): Answer | undefined {
  return result?.kind === "answer" ? result : undefined;
}

/**
 * The time by which a request without a definite answer has taken effect, if it ever does. Undefined if it cannot
 * have. A 503 ends the uncertainty about its attempt, and `outcome_unknown` that about all of them.
 */
export function uncertainUntil(attempts: readonly Attempt[]): number | undefined {
  const ends = attempts.flatMap(({ response }) => {
    if (response === undefined) return Infinity;
    const { result, endMs } = response;
    if (result.kind === "answer") return [];
    return result.maybeApplied ? endMs : [];
  });
  return ends.length === 0 ? undefined : Math.min(Math.max(...ends), settledAt(attempts));
}

/** When an attempt first got `outcome_unknown`, after which none takes effect. Infinity if none did. */
export function settledAt(attempts: readonly Attempt[]): number {
  const ends = attempts.map(({ response }) =>
    response?.result.kind === "failed" && response.result.code === "outcome_unknown"
      ? response.endMs
      : Infinity,
  );
  return Math.min(...ends);
}

/**
 * Whether this is an answer that holds for all attempts of its request. One that changed nothing does not if it is
 * that of a first attempt which the client has given up on: the retry may find another value.
 */
export function isBinding({ number, response }: Attempt, { counter }: Request): boolean {
  const answer = toAnswer(response?.result);
  return answer !== undefined && (answer.isChange || number > 1 || counter.latest.number === 1);
}

/** The request as it was at this time. */
function truncate(request: Request, atMs: number): Request {
  const attempts = request.attempts
    .filter(({ startMs }) => startMs < atMs)
    .map(({ response, ...rest }) => (response && response.endMs < atMs ? { ...rest, response } : rest));
  return { ...request, attempts };
}

/**
 * A retry after a disaster may find its first attempt or act as a new request, so its answer says nothing. It counts as
 * another request that got no response.
 */
function splitAt(request: Request, losses: readonly KeyLoss[]): Request[] {
  const { id, attempts } = request;
  const { atMs = Infinity } = losses.find((each) => each.atMs >= (attempts[0]?.startMs ?? Infinity)) ?? {};
  const retries = attempts.filter(({ startMs }) => startMs > atMs);
  if (retries.length === 0) return [request];
  return [
    { ...request, attempts: attempts.filter((each) => !retries.includes(each)) },
    { ...request, id: `${id} again`, attempts: retries.map(({ number, startMs }) => ({ number, startMs })) },
  ];
}

function describe(result: Response["result"]): string {
  if (result.kind === "failed")
    return `${result.code}${result.maybeApplied ? ", maybe applied" : ""}: ${result.message}`;
  const { reply, expiresAtMs = Infinity, currentEtag } = result;
  const expiry = expiresAtMs === Infinity ? "" : `, expires at ${expiresAtMs}`;
  return `${reply.replaceAll("\n", " | ")}${expiry}${currentEtag === undefined ? "" : `, now ${currentEtag}`}`;
}
