import { checkTokens, findDisagreement } from "../checkers/conditional-requests.ts";
import type { Finding } from "../checkers/key-history.ts";
import type { Cluster } from "../cluster.ts";
import type { SeededRandom } from "../world/seeded-random.ts";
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
}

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
  /** Of concurrent puts in a last-write-wins bucket, all but one are lost by design. */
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
    this.#history.judge((requests) => this.#findAnomaly(requests, final));
  }

  async #add(element: number, maxThinkMs: number): Promise<void> {
    const random = this.#random.fork(element);
    const { hosts, majority, scenario } = this.#cluster;
    await this.#cluster.sleep(random.between(0, maxThinkMs));
    const kind = random.pick(["conditional", "conditional", "conditional", "majority", "sloppy"] as const);
    const read = get(random.pick(["consistent", { pr: majority }, { pr: undefined }] as const));
    const seen = await this.#history.send(read);
    if (seen === undefined) return;
    const { text, etag } = seen.tagged!;
    const siblings = this.#parse(seen);
    const list = JSON.stringify([...new Set([...siblings.flat(), element])]);
    const condition = text === undefined ? "absent" : { text, etag };
    const pw = kind === "majority" ? majority : undefined;
    const command =
      kind === "conditional" ? put(condition, list, Infinity) : plainPut(list, seen.context!, { pw });
    this.#additions.set(command, { element, kind, base: { etag, siblings } });
    if (kind === "conditional") await this.#history.send(command);
    else await this.#history.sendTo(random.pick(hosts), command, scenario.requestTimeoutMs);
  }

  /** The elements of each sibling. */
  #parse({ tagged }: Answer): number[][] {
    return (tagged!.text?.split("\n") ?? []).map((text) => JSON.parse(text) as number[]);
  }

  #findAnomaly(requests: readonly Request[], final: Answer | undefined): Finding | undefined {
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
      for (const { id, element, kind, base, ackedMs, isRejected } of writes) {
        if (isRejected && elements.includes(element))
          report("rejected_write_applied", `${read.id} shows ${id}`);
        const mustSee = read.kind !== "sloppy get" && (kind !== "sloppy" || read.isFinal);
        if (!mustSee || ackedMs >= read.startMs) continue;
        if (this.#keepsAll ? !elements.includes(element) : elements.length === 0)
          report("acknowledged_write_lost", `${read.id} misses ${id}`);
        // The last element of a list is that of its writer.
        if (base.siblings.some((old) => read.siblings.some((each) => each.at(-1) === old.at(-1))))
          report("superseded_value_resurrected", `${read.id} shows a value that ${id} replaced`);
      }
      if (read.kind !== "consistent get" || !this.#keepsAll) continue;
      for (const { id, kind, endMs, siblings } of reads)
        if (
          kind === read.kind &&
          endMs < read.startMs &&
          siblings.flat().some((each) => !elements.includes(each))
        )
          report("not_linearizable", `${read.id} shows less than ${id}`);
    }
    const swaps = writes.filter(({ kind, ackedMs }) => kind === "conditional" && ackedMs < Infinity);
    if (new Set(swaps.map(({ base }) => base.etag)).size < swaps.length)
      report("not_linearizable", "two conditional puts replaced the same value");
    return findings[0] ?? checkTokens(requests, []);
  }
}

function toOutcome(request: Request): { ackedMs: number; isRejected: boolean } {
  const responses = request.attempts
    .filter((each) => isBinding(each, request))
    .map(({ response }) => response!);
  const changes = responses.filter(({ result }) => toAnswer(result)!.isChange);
  return {
    ackedMs: Math.min(...changes.map(({ endMs }) => endMs)),
    isRejected:
      changes.length === 0 && (responses.length > 0 || uncertainUntil(request.attempts) === undefined),
  };
}
