import { compareBytes } from "../../../node/core/codec/bytes.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import { decodeRecord, encodeRecord } from "../../../node/core/version/codec.ts";
import { type VisibleSibling, visibleValues } from "../../../node/core/version/kind.ts";
import { type KeyRecord, merge } from "../../../node/core/version/record.ts";
import { covers, type Dot, sameDot, type VectorClock } from "../../../node/core/version/vector-clock.ts";
import {
  checkDocumentRead,
  checkExecution,
  type DocumentRequest,
  type Execution,
  isEnd,
  type Past,
  type Read,
  signatureOf,
} from "../checkers/document-executions.ts";
import { mergeAllReplicas, rowKeyFor } from "../checkers/durable-records.ts";
import type { Allows } from "../checkers/excuses.ts";
import type { Finding } from "../checkers/key-history.ts";
import type { Cluster } from "../cluster.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import type { DocumentRequests } from "./document-requests.ts";

interface Sent {
  readonly request: DocumentRequest;
  /** Virtual time. */
  readonly atMs: number;
}

/**
 * The history of one document, and the checks of its responses. A client cannot know how often its request ran, or what a
 * lost response said, so executions are recorded where coordinators store them. Dots serve only as their names.
 */
export class DocumentHistory {
  readonly #cluster: Cluster;
  readonly #key: string;
  readonly #requests: DocumentRequests;
  /** By request hash. */
  readonly #sent = new Map<string, Sent>();
  /** A renewal is not logged, so this stands for all that have been sent. */
  #renewal: Sent | undefined;
  /** In chronological order. */
  readonly #dots = new Map<Execution, Dot>();
  readonly #ranMs = new Map<Execution, number>();
  /** For each acknowledged request, the executions of which one must be durable. */
  readonly #acknowledged: Execution[][] = [];
  /** The records that coordinators have written. */
  readonly #records: KeyRecord[] = [];
  /** False once a small log has dropped a request within its own batch, so that its execution went unnoticed. */
  #isComplete = true;

  constructor(cluster: Cluster, key: string, requests: DocumentRequests) {
    this.#cluster = cluster;
    this.#key = key;
    this.#requests = requests;
    cluster.storeObservers.set(rowKeyFor(key), (record, node) => this.#onStore(decodeRecord(record), node));
  }

  get executions(): Execution[] {
    return [...this.#dots.keys()];
  }

  onSend(request: DocumentRequest, requestHash: string): void {
    this.#sent.set(requestHash, { request, atMs: this.#cluster.loop.nowMs });
  }

  /** @param maxTtlMs the most that it can extend the expiry by */
  onSendRenewal(maxTtlMs: number): void {
    const { request, atMs = this.#cluster.loop.nowMs } = this.#renewal ?? {};
    const ttlMs = Math.max(maxTtlMs, request?.ttlMs ?? 0);
    this.#renewal = { request: { id: "renewal", kind: "renewal", removes: [], effects: [], ttlMs }, atMs };
  }

  onAcknowledged(request: DocumentRequest): void {
    const runs = this.#runsOf(request);
    if (runs.length > 0) this.#acknowledged.push(runs);
    else if (this.#isComplete)
      this.report({
        kind: "acknowledged_write_lost",
        detail: `${request.id} was acknowledged but not executed`,
      });
  }

  /** @param sentMs the virtual time at which the renewal was sent */
  onRenewed(expiresAtMs: number, ttlMs: number, sentMs: number): void {
    const runs = this.executions.filter(({ lifetime }) => lifetime.expiresAtMs === expiresAtMs);
    const dueMs = this.#cluster.clocks.minSince(sentMs) + ttlMs;
    if (runs.some(({ lifetime }) => expiresAtMs >= Math.min(dueMs, lifetime.renewableUntilMs)))
      this.#acknowledged.push(runs);
    else if (this.#isComplete)
      this.report({ kind: "expired_too_early", detail: "a renewal was acknowledged without its effect" });
  }

  /** Checks the response to a get or an update, which includes what it shows and what that had read. */
  checkRead(siblings: readonly VisibleSibling[], sentMs: number): void {
    const { executions } = this;
    const read = this.#toRead(siblings, sentMs);
    const shown = executions.filter(({ request }) => read.shown.has(signatureOf(request)));
    const certain = this.#commonPast(shown.map(({ request }) => this.#runsOf(request)));
    // The response may be from the middle of a batch, of which only the end is recorded.
    const isInBatch = (run: Execution): boolean => {
      const last = executions.findLast((each) => each.shown === run.shown)!;
      return last !== run && !certain.includes(last);
    };
    if (!shown.some(isInBatch)) this.#check("a read", read, { certain, possible: executions });
  }

  /**
   * Returns the check of a read from all owners of a converged cluster, which includes everything that was acknowledged.
   * It takes what that read shows, so that it can be forged.
   */
  finalCheck(siblings: readonly VisibleSibling[], sentMs: number) {
    const { hosts, clocks, expiry, settings } = this.#cluster;
    const law = this.#findBrokenMergeLaw();
    if (law !== undefined) this.report({ kind: "merge_depends_on_order", detail: `the merge is not ${law}` });
    const record = mergeAllReplicas(hosts, this.#key);
    const stored = record === undefined ? [] : this.#seenBy(record.vectorClock);
    const swept = this.#seenBy(expiry.vectorClockAt(rowKeyFor(this.#key)));
    // Which requests a disaster may take is for the clients' checker to judge (documents.ts).
    const losses = this.#cluster.lostNodes.lossesOf(this.#key);
    const isLost = (run: Execution): boolean =>
      losses.some(
        ({ atMs, survived }) => this.#ranMs.get(run)! <= atMs && !covers(survived, this.#dots.get(run)!),
      );
    const acknowledged = this.#commonPast(this.#acknowledged.filter((runs) => !runs.some(isLost)));
    const read = this.#toRead(siblings, sentMs);
    return (shown: Read["shown"], allows: Allows): Finding | undefined => {
      // An expired key forgets its removals. A delete does not expire.
      const isKept = (run: Execution): boolean =>
        run.request.kind === "delete" || !swept.includes(run) || !allows("local expiry");
      const past = { certain: [...stored, ...acknowledged.filter(isKept)], possible: this.executions };
      // Any node may have judged expiry in the meantime.
      const latestMs = allows("clock skew") ? clocks.maxMs : read.latestMs;
      if (!this.#isComplete) return undefined;
      const finding = checkDocumentRead({ ...read, shown, latestMs }, past, { ...settings, allows });
      return finding && { ...finding, detail: `in the final read, ${finding.detail}` };
    };
  }

  report({ kind, detail }: Finding): void {
    this.#cluster.reportViolation(kind, `${this.#key}: ${detail}`);
  }

  /** Only the coordinator stores a head that is not known yet. The requests of one batch share its result. */
  #onStore(record: KeyRecord, node: NodeId): void {
    const { clocks, loop, marks, trace } = this.#cluster;
    const isNew = ({ dot }: { readonly dot: Dot }): boolean =>
      ![...this.#dots.values()].some((each) => sameDot(each, dot));
    const head = record.siblings.find(isNew);
    if (head === undefined) return;
    this.#records.push(record);
    const logged = record.document!.requests.filter(isNew);
    const batch = logged.map(({ dot, requestHash }) => ({ dot, ...this.#sent.get(requestHash)! }));
    if (batch.length === 0) batch.push({ dot: head.dot, ...this.#renewal! });
    const result = this.#toRead(
      visibleValues(record, 0, simulatedHash),
      Math.min(...batch.map(({ atMs }) => atMs)),
    );
    const { expiresAtMs, renewableUntilMs } = head.lifetime;
    let saw = new Set(this.#seenBy(record.vectorClock));
    const hasBase = [...saw].some(
      ({ request }) =>
        result.shown.has(signatureOf(request)) && batch.every((each) => each.request !== request),
    );
    for (const { dot, request, atMs } of batch) {
      if (this.#isComplete && dot.n > 1 && isNew({ dot: { ...dot, n: dot.n - 1 } })) {
        this.#isComplete = false;
        marks.hit("document with unnoticed executions");
      }
      const laterWrites = this.#laterWrites(request, saw);
      if (request.kind !== "renewal")
        this.#cluster.recordRun(this.#key, request.id, node, atMs, { laterWrites, hasBase });
      if (request.kind !== "renewal" && this.#runsOf(request).length > 0) marks.hit("update executed twice");
      const latest = [...saw].filter(
        (each) => ![...saw].some((other) => other !== each && other.saw.has(each)),
      );
      // A write is later than everything that it has read, whatever the clocks say.
      const latestMs = Math.max(result.latestMs, ...latest.map((each) => each.latestMs + 1));
      saw = new Set(saw);
      const lifetime = { expiresAtMs, renewableUntilMs };
      const run = {
        ...result,
        lifetime,
        latestMs,
        request,
        saw,
        laterWrites,
        ttlMarginMs: clocks.maxTtlMarginMs,
      };
      saw.add(run);
      this.#dots.set(run, dot);
      this.#ranMs.set(run, loop.nowMs);
      this.#cluster.lostNodes.onDocumentWrite(this.#key, request.id, dot);
      const names = [run, ...latest].map((each) => `${each.request.id}@${this.executions.indexOf(each)}`);
      trace.line(
        loop.nowMs,
        `${this.#key}: ${names[0]} runs after [${names.slice(1).join(" ")}]: ${format(run)}`,
      );
      this.#judge((allows) => checkExecution(run, { ...this.#cluster.settings, allows }));
    }
    this.#check(`the result of ${batch.at(-1)!.request.id}`, result, {
      certain: [...saw],
      possible: [...saw],
    });
  }

  /** See `Run`. */
  #laterWrites({ firstSentMs }: DocumentRequest, saw: ReadonlySet<Execution>): string | undefined {
    if (firstSentMs === undefined || !this.#isComplete) return undefined;
    return this.executions
      .flatMap((each, i) => (saw.has(each) && isEnd(each) && each.latestMs >= firstSentMs ? i : []))
      .join();
  }

  #check(name: string, read: Read, past: Past): void {
    this.#judge((allows) => {
      const finding = checkDocumentRead(read, past, { ...this.#cluster.settings, allows });
      return finding && { ...finding, detail: `in ${name}, ${finding.detail}` };
    });
  }

  #judge(check: (allows: Allows) => Finding | undefined): void {
    if (this.#isComplete) this.#cluster.verdicts.judge(this.#key, check);
  }

  #toRead(siblings: readonly VisibleSibling[], sentMs: number): Read {
    const { clocks } = this.#cluster;
    return {
      shown: this.#requests.parse(siblings),
      lifetime: siblings[0]?.lifetime ?? { expiresAtMs: 0, renewableUntilMs: 0 },
      earliestMs: clocks.minSince(sentMs),
      latestMs: clocks.maxSince(sentMs),
    };
  }

  #runsOf(request: DocumentRequest): Execution[] {
    return this.executions.filter((each) => each.request === request);
  }

  /** Includes what tombstone GC has pruned from the clock. */
  #seenBy(clock: VectorClock): Execution[] {
    return this.#commonPast([...this.#dots].flatMap(([run, dot]) => (covers(clock, dot) ? [[run]] : [])));
  }

  /** What a read certainly includes if it includes one execution of each group. */
  #commonPast(groups: readonly (readonly Execution[])[]): Execution[] {
    return this.executions.filter((each) => groups.some((runs) => runs.every(({ saw }) => saw.has(each))));
  }

  /** Checks the laws on which convergence depends, for records that were written at about the same time. */
  #findBrokenMergeLaw(): string | undefined {
    const differ = (left: KeyRecord, right: KeyRecord): boolean =>
      compareBytes(encodeRecord(left), encodeRecord(right)) !== 0;
    for (let i = 2; i < this.#records.length; i++) {
      const [a, b, c] = this.#records.slice(i - 2, i + 1) as [KeyRecord, KeyRecord, KeyRecord];
      const both = merge(a, b);
      if (differ(both, merge(b, a))) return "commutative";
      if (differ(both, merge(both, b))) return "idempotent";
      if (differ(merge(both, c), merge(a, merge(b, c)))) return "associative";
    }
    return undefined;
  }
}

function format({ request, shown, lifetime, earliestMs, latestMs }: Execution): string {
  const changes = [
    ...request.removes.map((path) => `-${path}`),
    ...request.effects.map(({ kind, path }) => `${kind} ${path}`),
  ];
  return (
    `${request.kind} ${changes.join(" ")} at ${earliestMs}+${latestMs - earliestMs} ms, leaving ` +
    `{${[...shown.keys()].join(", ")}} for ${lifetime.expiresAtMs - earliestMs} ms`
  );
}
