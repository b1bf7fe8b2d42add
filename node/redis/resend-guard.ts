import { type Command, toKeyword } from "./commands/command.ts";
import { EXPIRY_COMMANDS } from "./commands/expire.ts";
import { type ErrorCode, RedisError, type Reply } from "./resp.ts";

/**
 * Keeps libraries from applying a command twice. After certain errors, redis-py and go-redis resend the whole pipeline
 * or transaction, including the commands that have succeeded.
 *
 * Invariant: no pipeline has both such an error and an unrepeatable command that may have run. If the command has
 * started first, the error becomes UNCERTAIN. If the error is decided first, the command is refused.
 */

/** To redis-py, all of these are connection errors. */
const RESEND_CODES: ReadonlySet<ErrorCode> = new Set(["LOADING", "NOAUTH", "WRONGPASS"]);
/** These mean that an unrepeatable command has not run, or is as safe to repeat as if it had been sent alone. */
const NOT_RUN_CODES: ReadonlySet<ErrorCode> = new Set(["LOADING", "NOSCRIPT", "EXECABORT"]);

/** Only these are given the benefit of the doubt about where a pipeline ends, because it costs retries. */
const RESENDING_LIBRARIES = /^(?:redis-py|valkey-py|go-redis)/;
/** Libraries and TCP split only what is larger than this, so a smaller chunk of whole commands ends its pipeline. */
const MIN_SPLIT_BYTES = 1024;
/** How long the rest of a split pipeline is expected, which allows for a retransmission. */
const MAX_SPLIT_GAP_MS = 1_000;
/** Beyond this many, every key counts as read. */
const MAX_READ_KEYS = 1_000;

export const PIPELINE_FAILED = new RedisError(
  "LOADING",
  "the command was not run, because an earlier one of its pipeline has failed: retry",
);

interface GuardedCommand {
  readonly name: string;
  readonly command: Command;
  readonly args: readonly Buffer[];
  readonly orderKeys: readonly string[] | "all";
}

/** The current pipeline of one connection. The protocol does not mark where one ends, so `receive` infers it. */
export class ResendGuard {
  /** Whether part of the pipeline has arrived and has not been started. */
  readonly #hasUnreadInput: () => boolean;
  /** The unrepeatable commands in flight. These promises never reject. */
  readonly #running = new Set<Promise<void>>();
  readonly #readKeys = new Set<string>();
  #hasReadAll = false;
  #mayHaveRun = false;
  /** When an error last invited a resend of input that had not been started. */
  #invitedMs: number | undefined;
  #lastChunkBytes = 0;

  constructor(hasUnreadInput: () => boolean) {
    this.#hasUnreadInput = hasUnreadInput;
  }

  /** Whether the client may resend the commands that are being read now. */
  get expectsResend(): boolean {
    return this.#invitedMs !== undefined;
  }

  /** Whether an unrepeatable command of the pipeline is running or may have run. */
  get forbidsResend(): boolean {
    return this.#mayHaveRun || this.#running.size > 0;
  }

  /**
   * Call this before a chunk is buffered. Returns whether it begins a new pipeline. `idleSinceMs` is when the last
   * reply was sent, on the clock of `performance.now`, or Infinity if one is pending. `library` is from CLIENT SETINFO.
   */
  receive(bytes: number, idleSinceMs: number, library: string): boolean {
    const maySplit = this.#lastChunkBytes >= MIN_SPLIT_BYTES && RESENDING_LIBRARIES.test(library);
    this.#lastChunkBytes = bytes;
    if (this.#hasUnreadInput()) return false;
    const isOver = (sinceMs: number): boolean => !maySplit || performance.now() - sinceMs > MAX_SPLIT_GAP_MS;
    // The refusals do not wait for an idle moment, which a connection that many callers share may never have.
    if (this.#invitedMs !== undefined && isOver(this.#invitedMs)) this.#invitedMs = undefined;
    if (idleSinceMs === Infinity || !isOver(idleSinceMs)) return false;
    this.#mayHaveRun = this.#hasReadAll = false;
    if (this.#readKeys.size > 0) this.#readKeys.clear();
    return true;
  }

  /** Starts a command, or throws if it must not run. A transaction has to be refused as a whole, by the caller. */
  run(request: GuardedCommand, isInTransaction: boolean, start: () => Promise<Reply>): Promise<Reply> {
    const { name, command, orderKeys } = request;
    if (!command.permissions.includes("write")) {
      if (name !== "SCRIPT") this.#noteRead(orderKeys);
      return start();
    }
    const isExpiry = name in EXPIRY_COMMANDS;
    // As with GETDEL, a resent pipeline would no longer see the value that it has read and then replaced.
    const followsRead = !isExpiry && this.#hasRead(orderKeys);
    if (name === "GETEX") this.#noteRead(orderKeys);
    if (!followsRead && (isExpiry || !dependsOnOldValue(request))) return start();
    if (this.expectsResend && !isInTransaction) throw PIPELINE_FAILED;
    const reply = start();
    // On its own, a plain write gets LOADING even if it may have been applied.
    if (followsRead && !isInTransaction) this.#mayHaveRun = true;
    const settle = (result: unknown): void => {
      this.#running.delete(settled);
      this.#mayHaveRun ||= !(result instanceof RedisError && NOT_RUN_CODES.has(result.code));
    };
    const settled = reply.then(settle, settle);
    this.#running.add(settled);
    return reply;
  }

  /** Returns what to send instead of a reply that `invitesResend`. It waits for the commands that decide this. */
  async review(reply: Reply): Promise<Reply> {
    while (!this.#mayHaveRun && this.#running.size > 0) await Promise.all(this.#running);
    if (this.#mayHaveRun) return Array.isArray(reply) ? reply.map(withoutResend) : withoutResend(reply);
    if (reply !== PIPELINE_FAILED && this.#hasUnreadInput()) this.#invitedMs = performance.now();
    return reply;
  }

  #noteRead(keys: readonly string[] | "all"): void {
    if (keys === "all" || this.#readKeys.size + keys.length > MAX_READ_KEYS) this.#hasReadAll = true;
    else for (const key of keys) this.#readKeys.add(key);
  }

  #hasRead(keys: readonly string[] | "all"): boolean {
    if (this.#hasReadAll) return true;
    return keys === "all" ? this.#readKeys.size > 0 : keys.some((key) => this.#readKeys.has(key));
  }
}

/** Whether a write would have another effect or reply the second time. A count of changed elements is not considered. */
function dependsOnOldValue({ name, command, args, orderKeys }: GuardedCommand): boolean {
  if (orderKeys.length === 0) return false;
  if (command.permissions.includes("read") || command.alsoReads?.(args) === true) return true;
  return name === "SET" && args.some((option, i) => i > 1 && toKeyword(option) === "NX");
}

/** Whether a library may resend the pipeline after this reply, or after one of the replies in that of an EXEC. */
export function invitesResend(reply: Reply): boolean {
  return Array.isArray(reply) ? reply.some(isResendError) : isResendError(reply);
}

function isResendError(reply: Reply): reply is RedisError {
  return reply instanceof RedisError && RESEND_CODES.has(reply.code);
}

function withoutResend(reply: Reply): Reply {
  if (!isResendError(reply)) return reply;
  return new RedisError(
    "UNCERTAIN",
    `do not resend the pipeline or transaction, because part of it may have been applied; this command failed: ${reply.message}`,
  );
}
