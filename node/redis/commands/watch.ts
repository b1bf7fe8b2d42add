import { type Keyspace, qualify, toKeyName } from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";
import { ALL_ARGUMENTS, type Command, ONE_KEY } from "./command.ts";

/**
 * WATCH reads the version of one key (conditional/key-version.ts). EXEC sends it back as the first operation of the
 * transaction's conditional write, so the check and the writes are one step.
 */

const EMPTY = Buffer.alloc(0);

/** Its result is the version, which the connection gives to a `Watch`. */
export const WATCH: Command = { arity: -2, keys: ALL_ARGUMENTS, permissions: ["read"], run: readVersion };

async function readVersion(keyspace: Keyspace, [key]: readonly Buffer[]): Promise<Reply> {
  const { outcomes } = await keyspace.apply(key!, [{ kind: "readVersion" }], false);
  // A key that cannot be stored has no version, and never changes.
  return outcomes[0]!.reply ?? EMPTY;
}

/** The other commands without a key change the connection, which an aborted transaction must not do. */
const HARMLESS_COMMANDS: ReadonlySet<string> = new Set(["PING", "ECHO", "TIME", "INFO", "UNWATCH"]);

const SEVERAL_KEYS = new RedisError(
  "UNSUPPORTED",
  "WATCH can have only one key, which must be the transaction's only one: nothing is atomic across keys",
);

/** The key that a connection watches. If a WATCH fails, so does the transaction, which would be unguarded otherwise. */
export class Watch {
  readonly database: number;
  readonly #key: Buffer;
  /** As in `KeyOrder`. */
  readonly name: string;
  #version: Promise<Reply> | undefined;
  #refusal: RedisError | undefined;
  /** Whether the first WATCH has failed. A client that has seen that error sends no UNWATCH. */
  hasFailed = false;

  constructor(database: number, key: Buffer) {
    this.database = database;
    // A connection can keep it for weeks, so only as much is copied as tells the keys apart that can be stored.
    this.#key = Buffer.from(toKeyName(key), "latin1");
    this.name = qualify(database, key);
  }

  /** Runs a WATCH, including the first, and returns its reply. `read` starts the command. */
  async add(database: number, keys: readonly Buffer[], read: () => Reply | Promise<Reply>): Promise<Reply> {
    const isFirst = this.#version === undefined;
    const run = async (): Promise<Reply> => {
      if (!this.#covers(database, keys)) throw (this.#refusal = SEVERAL_KEYS);
      return read();
    };
    const version = run();
    this.#version ??= version;
    try {
      // Only the first version guards the transaction, so a later WATCH fails with the first.
      await Promise.all([version, this.#version]);
    } catch (error) {
      this.hasFailed ||= isFirst;
      throw error;
    }
    return "OK";
  }

  isAmong(database: number, keys: readonly Buffer[] | "all"): boolean {
    return keys !== "all" && keys.some((key) => qualify(database, key) === this.name);
  }

  /** Whether there is no other key among these. */
  #covers(database: number, keys: readonly Buffer[] | "all"): boolean {
    return keys !== "all" && keys.every((key) => qualify(database, key) === this.name);
  }

  /** Throws unless the command can be part of the one conditional write. `command` is undefined if it has no keys. */
  checkQueued(
    name: string,
    command: Command | undefined,
    database: number,
    keys: readonly Buffer[] | "all",
  ): void {
    if (command === undefined ? !HARMLESS_COMMANDS.has(name) : "run" in command)
      throw new RedisError("UNSUPPORTED", `${name} is not supported in a transaction after WATCH`);
    if (command !== undefined && !this.#covers(database, keys))
      throw new RedisError(
        "UNSUPPORTED",
        `after WATCH, a transaction can access only the watched key, but its ${name} names another: nothing is atomic across keys`,
      );
  }

  /** The command that must precede those of the transaction. It fails with `KEY_CHANGED`, and they fail with it. */
  toCheck(): Command {
    const version = this.#refusal === undefined ? this.#version! : Promise.reject(this.#refusal);
    // The batch reports the failure, but only once it starts.
    version.catch(() => undefined);
    const step = {
      key: this.#key,
      operation: { kind: "checkVersion", version: EMPTY },
      version: version as Promise<Uint8Array>,
      reply: () => "OK",
      // A client that repeats the transaction computes its writes from the new value.
      isNonIdempotent: true,
    } as const;
    return { arity: 1, keys: ONE_KEY, permissions: ["read", "write"], toSteps: () => [step] };
  }
}
