import { isError } from "../../errors.ts";
import { BucketTable } from "../../ring/ring.ts";
import { sleep, withTimeout } from "../../scheduling.ts";
import {
  type CoordinatorDeps,
  memoryBudgetExceeded,
  requestError,
  type RequestPlan,
} from "../quorum/plan.ts";
import type { BucketKey, RequestError } from "../types.ts";
import {
  addsData,
  type ClientKeyOperation,
  isRead,
  type KeyOperation,
  type KeyState,
  NO_EFFECT,
  type Outcome,
  outcomeCodec,
  resolveOperation,
  type ScriptOperation,
  toBriefOutcome,
} from "./key-operations.ts";

/**
 * Scripts are operations that choose other operations on their key. A script may be executed in several rounds, of
 * which at most one takes effect (conditional-request.ts), so executing it changes only a copy of the value.
 */

/** The port to the implementation of the scripting language. */
export interface Interpreter {
  /** Has no effect except through `context.apply`, ends within a bounded time, and never throws. */
  run(script: ScriptOperation, context: ScriptContext): ScriptResult;
}

/** The key is empty if the script has none. */
export interface ScriptContext extends BucketKey {
  /** Cluster time, which stands still during a script. */
  readonly nowMs: number;
  /** Returns undefined, without any effect, if the script may not use this operation. */
  readonly apply: (operation: ClientKeyOperation) => Outcome | undefined;
}

export interface ScriptResult {
  /** Opaque to the core. */
  readonly reply: Uint8Array;
  /** Whether the operations that it has applied are discarded. */
  readonly isAborted: boolean;
  /** For how long it occupied the thread, not counting the start of the interpreter. */
  readonly spentMs: number;
}

/** What the operations of one request make of a value. */
export interface Execution {
  readonly state: KeyState;
  /** One for each operation of the request. */
  readonly outcomes: readonly Outcome[];
  /** The operations that changed the value, including those of scripts. */
  readonly applied: readonly AppliedOperation[];
}

/** An operation without its values, of which a script can write megabytes. */
export interface AppliedOperation {
  readonly kind: KeyOperation["kind"];
  readonly ignoresOldValue: boolean;
}

export function toApplied(operation: KeyOperation): AppliedOperation {
  const { kind } = operation;
  return {
    kind,
    ignoresOldValue: kind === "put" && operation.condition !== "ifPresent" && operation.ifEqual === undefined,
  };
}

interface ScriptRequest extends BucketKey {
  readonly plan: RequestPlan;
  readonly nowMs: number;
  /** When its round began to apply requests, on the monotonic clock. */
  readonly startMs: number;
  /** Whether anything but this user's scripts waits for the round. Undefined without a round. */
  readonly delaysOthers?: (user: string) => boolean;
}

/**
 * The share of a request's remaining time that its scripts may wait for their turn. The rest is for its accept and
 * commit, and for the requests behind it.
 */
export const WAIT_SHARE = 1 / 3;
/** How often a script that waits in a round checks whether it delays others. */
const CHECK_MS = 10;
/** How much unused time a user can save up. Timers are too coarse for a pause after each short script. */
const BURST_MS = 20;
/** The most that one script is charged. A longer run means that the node was paused, which is not the user's fault. */
const MAX_CHARGED_MS = 500;
const MAX_OUTCOME_BYTES = 16 * 1024 * 1024;

export type ScriptDeps = Pick<
  CoordinatorDeps,
  "clock" | "timers" | "timeoutScale" | "ttlMarginMs" | "clusterTimeMs"
> & {
  readonly interpreter: Interpreter;
};

export class ScriptRunner {
  readonly #deps: ScriptDeps;
  readonly #buckets = new BucketTable();
  /** Each user's latest script, and the time before which the next must not start. */
  readonly #users = new Map<string, { last: Promise<unknown>; readyMs: number }>();

  constructor(deps: ScriptDeps) {
    this.#deps = deps;
  }

  /** Applies operations, of which some are scripts, to a copy of `initial`. After an error, none is applied. */
  async execute(
    operations: readonly KeyOperation[],
    initial: KeyState,
    request: ScriptRequest,
  ): Promise<Execution | RequestError> {
    const { reservation, deadlineMs } = request.plan;
    const startByMs = request.startMs + WAIT_SHARE * (deadlineMs - request.startMs);
    let keepsRoundUntilMs = -Infinity;
    const outcomes: Outcome[] = [];
    const applied: AppliedOperation[] = [];
    let [state, bytes] = [initial.copy(), 0];
    for (const operation of operations) {
      if (operation.kind === "script") {
        const mustLeave = (): boolean =>
          this.#deps.clock.monotonicMs() >= keepsRoundUntilMs &&
          request.delaysOthers?.(operation.user) === true;
        const result = await this.#inTurn(operation.user, { startByMs, mustLeave }, () =>
          this.#run(operation, state.copy(), request),
        );
        if (result === undefined) return mustLeave() ? scriptsDeferred : scriptsBusy;
        // Once a script has run, the request keeps its round for a while even if it delays others. Otherwise a
        // transaction with several scripts would leave at its first pause every time, and never finish.
        keepsRoundUntilMs = (request.startMs + startByMs) / 2;
        if (!result.isAborted) {
          state = result.state;
          applied.push(...result.applied);
        }
        outcomes.push({ ...NO_EFFECT, reply: result.reply });
      } else {
        const outcome = toBriefOutcome(operation, state.apply(operation));
        if (outcome.isApplied) applied.push(toApplied(operation));
        outcomes.push(outcome);
      }
      bytes += outcomeCodec.maxBytes(outcomes.at(-1)!);
      if (bytes > MAX_OUTCOME_BYTES) return outcomesTooLarge;
      reservation?.growTo(bytes);
      if (reservation?.isExceeded === true) return memoryBudgetExceeded;
    }
    return { state, outcomes, applied };
  }

  /** How long this user's scripts must wait for their turn. At least 1 ms. */
  waitMs(user: string): number {
    const readyMs = this.#users.get(user)?.readyMs ?? -Infinity;
    return Math.max(1, readyMs - this.#deps.clock.monotonicMs());
  }

  #run(
    script: ScriptOperation,
    state: KeyState,
    { bucket, key, nowMs, plan }: ScriptRequest,
  ): ScriptResult & Omit<Execution, "outcomes"> {
    const settings = this.#buckets.find({ bucket, key }, plan.ring.buckets);
    const applied: AppliedOperation[] = [];
    const apply = (requested: ClientKeyOperation): Outcome | undefined => {
      const operation = resolveOperation(requested, settings, this.#deps);
      if (isError(operation) || !isAllowed(operation, script)) return undefined;
      const outcome = state.apply(operation);
      if (outcome.isApplied) applied.push(toApplied(operation));
      return outcome;
    };
    return { ...this.#deps.interpreter.run(script, { bucket, key, nowMs, apply }), state, applied };
  }

  /**
   * Gives scripts half of this thread's time, in equal shares for the users who want more. After a script of 100 ms,
   * its user waits for 100 ms, or for 300 ms if a second one is waiting too. Resolves to undefined at `startByMs`,
   * or if the script has to wait and `mustLeave`.
   */
  async #inTurn<Result extends ScriptResult>(
    name: string,
    { startByMs, mustLeave }: { readonly startByMs: number; readonly mustLeave: () => boolean },
    run: () => Result,
  ): Promise<Result | undefined> {
    const { clock, timers, timeoutScale } = this.#deps;
    const user = this.#users.get(name) ?? { last: Promise.resolve(), readyMs: -Infinity };
    this.#users.set(name, user);
    if (user.readyMs > clock.monotonicMs() && mustLeave()) return undefined;
    let hasLeft = false;
    const turn = user.last.then(async () => {
      const waitMs = user.readyMs - clock.monotonicMs();
      if (waitMs > 0 && user.readyMs < startByMs) await sleep(waitMs, timers);
      const startMs = clock.monotonicMs();
      if (hasLeft || Math.max(startMs, user.readyMs) >= startByMs) return undefined;
      const result = run();
      const others = [...this.#users.values()].filter((each) => each !== user && each.readyMs > startMs);
      const spentMs = Math.min(result.spentMs, MAX_CHARGED_MS * timeoutScale);
      user.readyMs = Math.max(user.readyMs, startMs - BURST_MS) + 2 * (1 + others.length) * spentMs;
      return result;
    });
    // The queue must not keep the result in memory.
    user.last = turn.then(() => undefined);
    while (!hasLeft) {
      const result = await withTimeout(turn, CHECK_MS, timers, "waiting" as const);
      if (result !== "waiting") return result;
      hasLeft = clock.monotonicMs() >= startByMs || mustLeave();
    }
    return undefined;
  }
}

function isAllowed(operation: KeyOperation, { access }: ScriptOperation): boolean {
  if (operation.kind === "script") return false;
  return access === "write" || (access === "remove" ? !addsData(operation) : isRead(operation));
}

const scriptsBusy = requestError(
  "overloaded",
  "this user's scripts have used up their share of the node's time: retry, or send fewer or shorter scripts",
);

/** The request has left its round without any effect, and may wait for its turn outside. */
export const scriptsDeferred: RequestError = { ...scriptsBusy };

const outcomesTooLarge = requestError(
  "record_too_large",
  `the replies of scripts and the commands sent with them exceed ${MAX_OUTCOME_BYTES} bytes for one key: send fewer at once`,
);
