import { checkTokens, findDisagreement } from "../checkers/conditional-requests.ts";
import type { Allows } from "../checkers/excuses.ts";
import type { Finding } from "../checkers/key-history.ts";
import type { Cluster } from "../cluster.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { CONDITIONAL_PREFIX, LATEST_PREFIX, LWW_PREFIX } from "./bucket.ts";
import { type Answer, type Command, get, plainPut, put } from "./conditional-commands.ts";
import {
  ConditionalHistory,
  isBinding,
  type Request,
  toAnswer,
  uncertainUntil,
} from "./conditional-history.ts";
import { inBursts, type Workload } from "./workload.ts";

/** A write adds its number to the set that is the key's value. */
interface Addition {
  readonly element: number;
  /** "sloppy" and "majority" writes are plain. */
  readonly kind: "conditional" | "majority" | "sloppy";
  /** The value that a put replaces. */
  readonly base: { readonly etag: string; readonly siblings: readonly number[][] };
  /** When the get of that value began, unless it could miss a write of a majority. */
  readonly readMs: number | undefined;
}

interface Outcome {
  readonly startMs: number;
  /** Infinity if it was not acknowledged. */
  readonly ackedMs: number;
  readonly isRejected: boolean;
  /** Bounds on the cluster time at which it ran. */
  readonly minClockMs: number;
  readonly maxClockMs: number;
}

type Write = Addition & Outcome;

const CLIENTS = 3;
const REQUESTS_PER_BURST = 4;

/**
 * C4: clients add to one set with plain and conditional writes at once. The set is a list, which they read and put
 * back.
 */
export class SharedKey implements Workload {
  readonly #cluster: Cluster;
  readonly #random: SeededRandom;
  readonly #history: ConditionalHistory;
  /** Of concurrent puts in a last-write-wins bucket, all but one are lost by design (`mayLoseTo`). */
  readonly #keepsAll: boolean;
  readonly #additions = new Map<Command, Addition>();
  #count = 0;

  constructor(cluster: Cluster) {
    const random = cluster.random.fork("shared key");
    const prefix = random.pick([
      CONDITIONAL_PREFIX,
      CONDITIONAL_PREFIX,
      CONDITIONAL_PREFIX,
      LATEST_PREFIX,
      LWW_PREFIX,
    ]);
    this.#cluster = cluster;
    this.#random = random;
    this.#history = new ConditionalHistory(cluster, `${prefix}-shared`);
    this.#keepsAll = prefix === CONDITIONAL_PREFIX;
  }

  run(): Promise<void> {
    return inBursts(this.#cluster, (burstMs) => {
      const maxThinkMs = this.#random.fork("burst", this.#count).pick([50, burstMs]) / REQUESTS_PER_BURST;
      const runClient = async (): Promise<void> => {
        for (let n = 0; n < REQUESTS_PER_BURST; n++) await this.#add(this.#count++, maxThinkMs);
      };
      return Promise.all(Array.from({ length: CLIENTS }, runClient));
    });
  }

  async check(): Promise<void> {
    const final = await this.#history.readFinal();
    this.#history.judge((requests, allows) => this.#findAnomaly(requests, final, allows));
  }

  async #add(element: number, maxThinkMs: number): Promise<void> {
    const random = this.#random.fork(element);
    const { hosts, majority, scenario } = this.#cluster;
    await this.#cluster.sleep(random.between(0, maxThinkMs));
    const kind = random.pick(["conditional", "conditional", "conditional", "majority", "sloppy"] as const);
    const read = get(random.pick(["consistent", { pr: majority }, { pr: undefined }] as const));
    const readMs = read.kind === "sloppy get" ? undefined : this.#cluster.loop.nowMs;
    const seen = await this.#history.send(read);
    if (seen === undefined) return;
    const { text, etag } = seen.tagged!;
    const siblings = this.#parse(seen);
    const list = JSON.stringify([...new Set([...siblings.flat(), element])]);
    const condition = text === undefined ? "absent" : { text, etag };
    const pw = kind === "majority" ? majority : undefined;
    const command =
      kind === "conditional" ? put(condition, list, Infinity) : plainPut(list, seen.context!, { pw });
    this.#additions.set(command, { element, kind, base: { etag, siblings }, readMs });
    if (kind === "conditional") await this.#history.send(command);
    else await this.#history.sendTo(random.pick(hosts), command, scenario.requestTimeoutMs);
  }

  /** The elements of each sibling. */
  #parse({ tagged }: Answer): number[][] {
    return (tagged!.text?.split("\n") ?? []).map((text) => JSON.parse(text) as number[]);
  }

  #findAnomaly(requests: readonly Request[], final: Answer | undefined, allows: Allows): Finding | undefined {
    const writes = requests.flatMap((request) => {
      const addition = this.#additions.get(request.command);
      return addition === undefined ? [] : { ...addition, ...toOutcome(request), id: request.id };
    });
    const reads = requests.flatMap(({ id, command: { kind }, attempts: [attempt] }) => {
      const answer = toAnswer(attempt?.response?.result);
      if (answer === undefined || !kind.endsWith("get")) return [];
      const times = { startMs: attempt!.startMs, endMs: attempt!.response!.endMs };
      return { id, kind, ...times, siblings: this.#parse(answer), isFinal: answer === final };
    });
    const findings = requests.flatMap((request) => findDisagreement(request) ?? []);
    const report = (kind: Finding["kind"], detail: string): void => void findings.push({ kind, detail });
    for (const read of reads) {
      const elements = read.siblings.flat();
      const hasLost = (element: number): boolean =>
        !elements.includes(element) && (this.#keepsAll || !mayLoseTo(elements, element, writes, allows));
      for (const { id, element, kind, base, ackedMs, isRejected } of writes) {
        if (isRejected && elements.includes(element))
          report("rejected_write_applied", `${read.id} shows ${id}`);
        const mustSee = read.kind !== "sloppy get" && (kind !== "sloppy" || read.isFinal);
        if (!mustSee || ackedMs >= read.startMs) continue;
        if (hasLost(element)) report("acknowledged_write_lost", `${read.id} misses ${id}`);
        // The last element of a list is that of its writer.
        if (base.siblings.some((old) => read.siblings.some((each) => each.at(-1) === old.at(-1))))
          report("superseded_value_resurrected", `${read.id} shows a value that ${id} replaced`);
      }
      if (read.kind !== "consistent get") continue;
      for (const { id, kind, endMs, siblings } of reads)
        if (kind === read.kind && endMs < read.startMs && siblings.flat().some(hasLost))
          report("not_linearizable", `${read.id} shows less than ${id}`);
    }
    const swaps = writes.filter(({ kind, ackedMs }) => kind === "conditional" && ackedMs < Infinity);
    if (new Set(swaps.map(({ base }) => base.etag)).size < swaps.length)
      report("not_linearizable", "two conditional puts replaced the same value");
    return findings[0] ?? checkTokens(requests, []);
  }
}

/**
 * Whether the last write can win with `list`, which lacks `element`. A list has the timestamp of its last plain put, or
 * of its creation, because conditional puts keep that. It must not win if that write is certainly the earlier one.
 */
function mayLoseTo(
  list: readonly number[],
  element: number,
  writes: readonly Write[],
  allows: Allows,
): boolean {
  const writerOf = (added: number): Write => writes.find((each) => each.element === added)!;
  const datedBy = (elements: readonly number[]): Write =>
    elements.map(writerOf).findLast(({ kind }, i) => kind !== "conditional" || i === 0)!;
  if (list.length === 0) return false;
  const lost = writerOf(element);
  const lostList = [...lost.base.siblings.flat(), element];
  const [winner, loser] = [datedBy(list), datedBy(lostList)];
  const readMs = lost.kind === "conditional" ? lost.startMs : (lost.readMs ?? -Infinity);
  if (lostList.includes(winner.element) || (winner.kind !== "sloppy" && winner.ackedMs < readMs))
    return false;
  if (winner.ackedMs >= loser.startMs) return true;
  // Each write is dated at least 1 ms after what it has read.
  return winner.maxClockMs + writes.length >= loser.minClockMs && allows("clock skew");
}

function toOutcome(request: Request): Outcome {
  const responses = request.attempts
    .filter((each) => isBinding(each, request))
    .map(({ response }) => response!);
  const changes = responses.filter(({ result }) => toAnswer(result)!.isChange);
  return {
    startMs: request.attempts[0]?.startMs ?? Infinity,
    ackedMs: Math.min(...changes.map(({ endMs }) => endMs)),
    isRejected:
      changes.length === 0 && (responses.length > 0 || uncertainUntil(request.attempts) === undefined),
    minClockMs: changes[0]?.minClockMs ?? -Infinity,
    maxClockMs: changes[0]?.maxClockMs ?? Infinity,
  };
}
