import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { setTimeout as pause } from "node:timers/promises";
import type { LocalNode } from "../../../cli/local/layout.ts";
import { DynamoClient } from "../../../client/client.ts";
import { DynamoError } from "../../../client/errors.ts";
import { REQUEST_ID_HEADER } from "../../../common/api/http.ts";
import { STREAMED_CHANNEL, type StreamedAttempt } from "../clients/stream-spy.ts";
import { mapConcurrently } from "../../../node/redis/commands/command.ts";
import type { Backup } from "./backup-load.ts";
import { checkBackedUp, type Violation } from "./checker.ts";
import { ClientSession, type SessionRead, toSessionRead } from "./client-session.ts";
import type { FaultNode } from "../real/fault-node.ts";
import { OperationLog } from "./operation-log.ts";
import { CounterWorkload } from "./workloads/counter.ts";
import { DeletesWorkload } from "./workloads/deletes.ts";
import { OwnersWorkload } from "./workloads/owners.ts";
import { RegisterWorkload } from "./workloads/register.ts";
import { SetWorkload } from "./workloads/set.ts";
import type { Workload } from "./workloads/workload.ts";

/**
 * Runs all workloads concurrently on every side of a fault. Clients reach only the nodes on their own side
 * but share keys with the clients on other sides. Afterward, `readBack` checks the final state of every key.
 */
export interface Side<Node = FaultNode> {
  readonly name: string;
  readonly nodes: readonly Node[];
}

export interface FaultLoadOptions {
  /** The bucket that holds all keys of this run. */
  readonly bucket: string;
  readonly sides: readonly Side<LocalNode>[];
  readonly quorums: { readonly r: number; readonly w: number };
  readonly mayBeNonMember: boolean;
  /** The number of clients per workload and side. */
  readonly sessions: number;
  /** The maximum pause between two operations of a client. */
  readonly maxThinkMs: number;
  /** Whether the clients retry, as the library does by default. That masks a fault, so it is off unless set. */
  readonly retries?: boolean;
  readonly timeoutMs?: number;
  /** See `SessionOptions`. */
  readonly maxPadding?: number;
}

const TIMEOUT_MS = 5_000;
/** The client library does not report its retries, so its HTTP requests are counted on this diagnostics channel. */
const REQUEST_CHANNEL = "undici:request:create";
const READ_BACK_CONCURRENCY = 16;
const MAX_READ_BACK_MS = 30_000;
/** The number of attempts at the final read of a key, each of which includes the client's own retries. */
const READ_BACK_ATTEMPTS = 10;
const READ_BACK_PAUSE_MS = 500;
/** The replication factor (N) of the fault test clusters. */
const REPLICAS = 3;

export class FaultLoad {
  readonly workloads: readonly Workload[] = [
    new RegisterWorkload(),
    new SetWorkload(),
    new CounterWorkload(),
    new DeletesWorkload(),
    new OwnersWorkload(),
  ];
  readonly log = new OperationLog();
  readonly #options: FaultLoadOptions;
  /** For each side, one on streams, which stays with a node, and one whose plain requests go to all nodes in turn. */
  readonly #clients: DynamoClient[][];
  #stopping = false;
  #running: Promise<unknown> = Promise.resolve();

  constructor(options: FaultLoadOptions) {
    const { retries, timeoutMs = TIMEOUT_MS } = options;
    this.#options = options;
    this.#clients = options.sides.map(({ nodes }) =>
      [true, false].map(
        (stream) =>
          new DynamoClient({ endpoints: urlsOf(nodes), timeoutMs, stream, ...(!retries && { retries: 0 }) }),
      ),
    );
  }

  get bucket(): string {
    return this.#options.bucket;
  }

  start(): void {
    const { sides, retries } = this.#options;
    if (retries) subscribe(REQUEST_CHANNEL, this.#countPlain);
    if (retries) subscribe(STREAMED_CHANNEL, this.#countStreamed);
    const sessions = sides.flatMap((side, i) =>
      this.workloads.flatMap((workload, w) =>
        Array.from({ length: this.#options.sessions }, (_, n) =>
          this.#work(
            workload,
            this.createSession(workload, { side: side.name, client: this.#clients[i]![(w + n) % 2]!, n }),
          ),
        ),
      ),
    );
    this.#running = Promise.all(sessions);
    // `stop` rethrows this error. Without a handler, a rejection before `stop` would crash the process.
    this.#running.catch(() => undefined);
  }

  /** The number of writes acknowledged so far, across all workloads. */
  get acknowledged(): number {
    return this.workloads.reduce((sum, { history }) => sum + history.acknowledged, 0);
  }

  /** Resolves after `count` more writes are acknowledged, or after `timeoutMs`. */
  async waitForAcks(count: number, timeoutMs: number): Promise<void> {
    const [target, deadlineMs] = [this.acknowledged + count, performance.now() + timeoutMs];
    while (this.acknowledged < target && performance.now() < deadlineMs) {
      await new Promise((resolve) => setTimeout(resolve, 10));
    }
  }

  /** Stops the load and resolves when all calls in flight have finished. */
  async stop(): Promise<void> {
    this.#stopping = true;
    await this.#running;
    unsubscribe(REQUEST_CHANNEL, this.#countPlain);
    unsubscribe(STREAMED_CHANNEL, this.#countStreamed);
    for (const client of this.#clients.flat()) client.close();
  }

  /** Reads every key from all of its owners through these nodes and returns the violations by workload. */
  async readBack(nodes: readonly FaultNode[]): Promise<Map<string, Violation[]>> {
    const client = new DynamoClient({ endpoints: urlsOf(nodes), timeoutMs: MAX_READ_BACK_MS });
    try {
      const violations = new Map<string, Violation[]>();
      for (const workload of this.workloads) {
        const finalReads = await this.#readFinalValues(workload, client);
        violations.set(workload.name, [
          ...workload.readChecker.violations,
          ...workload.readChecker.checkFinal(finalReads),
          ...workload.checkFinal(finalReads),
        ]);
      }
      return violations;
    } finally {
      client.close();
    }
  }

  checkBackup(backup: Pick<Backup, "entries" | "startedMs" | "endedMs">): Violation[] {
    return this.workloads.flatMap(({ history }) =>
      history.keys().flatMap((key) => {
        const [entry] = backup.entries(this.bucket, key);
        const { seenIds: ids = [], corrupt = 0 } = entry === undefined ? {} : toSessionRead(key, entry);
        return checkBackedUp({ key, ids, corrupt }, history.writesOf(key), backup);
      }),
    );
  }

  /** Reads every key from a cluster that was restored from this backup. Throws if a key cannot be read. */
  async checkRestored(
    nodes: readonly LocalNode[],
    backup: Pick<Backup, "startedMs" | "endedMs">,
  ): Promise<Violation[]> {
    const client = new DynamoClient({ endpoints: urlsOf(nodes), timeoutMs: MAX_READ_BACK_MS });
    try {
      const keys = this.workloads.flatMap(({ history }) => history.keys());
      const entries = await mapConcurrently(keys, (key) => client.get(this.bucket, key));
      const byKey = new Map(entries.map((entry) => [entry.key, [entry]]));
      return this.checkBackup({ ...backup, entries: (_, key) => byKey.get(key)! });
    } finally {
      client.close();
    }
  }

  async #readFinalValues(
    { history }: Workload,
    client: DynamoClient,
  ): Promise<ReadonlyMap<string, SessionRead>> {
    const finalReads = new Map<string, SessionRead>();
    const pending = [...history.keys()];
    const work = async (): Promise<void> => {
      for (let key = pending.pop(); key !== undefined; key = pending.pop()) {
        const finalRead = await readOne(client, this.#options.bucket, key);
        if (finalRead !== undefined) finalReads.set(key, finalRead);
      }
    };
    await Promise.all(Array.from({ length: READ_BACK_CONCURRENCY }, work));
    return finalReads;
  }

  readonly #countPlain = (message: unknown): void => {
    const { headers } = (message as { request: { headers: string[] } }).request;
    this.#countAttempt(headers[headers.indexOf(REQUEST_ID_HEADER.toLowerCase()) + 1]!);
  };

  readonly #countStreamed = (message: unknown): void =>
    this.#countAttempt((message as StreamedAttempt).request.headers[REQUEST_ID_HEADER.toLowerCase()] ?? "");

  #countAttempt(requestId: string): void {
    for (const { history } of this.workloads) {
      const write = history.write(requestId);
      if (write !== undefined) write.attempts += 1;
    }
  }

  protected createSession(
    workload: Workload,
    at: { side: string; client: DynamoClient; n: number },
  ): ClientSession {
    const { bucket, quorums, mayBeNonMember, maxPadding } = this.#options;
    return new ClientSession({
      name: `${bucket}/${workload.name}/${at.side.replaceAll(" ", "-")}/${at.n}`,
      side: at.side,
      workload: workload.name,
      bucket,
      quorums: workload.quorums?.(quorums) ?? quorums,
      mayBeNonMember,
      maxPadding,
      client: at.client,
      history: workload.history,
      log: this.log,
    });
  }

  async #work(workload: Workload, session: ClientSession): Promise<void> {
    while (!this.#stopping) {
      await workload.step(session);
      await new Promise((resolve) => setTimeout(resolve, Math.random() * this.#options.maxThinkMs));
    }
  }
}

/**
 * Reads from all owners. If one of them has a corrupt row, the read detects it and fails for lack of a
 * replica, but the row is repaired immediately, so a later attempt succeeds. Returns undefined if all
 * attempts fail, in which case the final check reports the key.
 */
async function readOne(client: DynamoClient, bucket: string, key: string): Promise<SessionRead | undefined> {
  for (let attempts = 1; ; attempts += 1) {
    try {
      return toSessionRead(key, await client.get(bucket, key, { r: REPLICAS, pr: REPLICAS }));
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      if (attempts === READ_BACK_ATTEMPTS) return undefined;
    }
    await pause(READ_BACK_PAUSE_MS);
  }
}

export function urlsOf(nodes: readonly LocalNode[]): string[] {
  return nodes.map((node) => `http://${node.client}`);
}
