import { type ChildProcessByStdio, spawn } from "node:child_process";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import { fileURLToPath } from "node:url";

/**
 * Makes calls with the client of any language, for the contract's cases and for the fault tests.
 *
 * A *driver* is a program that reads one Command per line from its standard input, as JSON with an additional integer
 * `id`. It starts each at once, without waiting for earlier ones, and prints its Reply as a line with the same `id`. It
 * exits at the end of its input. It sets no option of the client but those that a command names. Where the language
 * allows it, it passes an absent CA or user as undefined or empty, which must not override the binding's.
 */

export interface Command {
  /**
   * The name of a client. The first command with this name creates it, from the fields up to `password`. If the library
   * refuses them, the reply is its error with the code invalid_argument, and the name stays unused.
   */
  readonly client: string;
  /** If it is empty, the client reads the service binding. */
  readonly endpoints: readonly string[];
  /** The client reads the service binding although it has `endpoints`, which replace the binding's. */
  readonly binding?: boolean;
  readonly timeoutMs?: number | undefined;
  readonly routing?: boolean | undefined;
  /** If it is false, the client gets the option that turns streams off. It is never true. */
  readonly stream?: false | undefined;
  readonly caFile?: string | undefined;
  readonly user?: string;
  readonly password?: string;

  /**
   * - "increment" adds 1 to the field `value` of a document.
   * - "append" is the client's atomic update. It adds `value` to a JSON array of strings, or creates one.
   * - "lease" waits for the key's lease, with the default wait. Then it waits for `holdMs`, and releases it. If the lease
   *   was lost meanwhile, the error is lease_lost.
   * - "burst" starts `times` gets of the key at once, each in its own task or thread, and waits for all of them. It
   *   replies with the error of any that has failed.
   * - "watch" watches the key until its only value is `value`. Its `values` have one text for each entry that the watch
   *   has yielded: the siblings joined by commas, so "" for a missing key.
   * - "list" lists the keys of the bucket that begin with `key`, if that is given. They are its `values`, which it
   *   also has if the listing has ended with an error.
   * - "print" has as its `values` the client and its configuration, in each way in which an application might log them.
   * - "cancel" cancels the client's calls that are `cancelable`, and "close" closes and forgets the client.
   */
  readonly call:
    | "get"
    | "put"
    | "delete"
    | "renew"
    | "increment"
    | "append"
    | "lease"
    | "burst"
    | "watch"
    | "list"
    | "print"
    | "cancel"
    | "close";
  readonly bucket?: string;
  readonly key?: string;
  /** A put stores it as text. */
  readonly value?: string;
  /** For a put or a delete. Without a context or a condition, it overwrites. */
  readonly context?: string | undefined;
  readonly ifMatch?: string | undefined;
  readonly ifAbsent?: boolean;
  /** For a get. */
  readonly consistent?: boolean;
  /** For a lease. In Go and Java, its loss ends the wait with the error lease_lost. */
  readonly holdMs?: number;
  readonly ttlSeconds?: number;
  /** For a burst. */
  readonly times?: number;

  readonly cancelable?: boolean;
  /** The application gives a put up after this long, wherever it is, in the way that is usual in its language. */
  readonly deadlineMs?: number | undefined;
  /** Repeats the client's last write that failed, in the way that its documentation advises. */
  readonly repeats?: boolean;
}

export interface Reply {
  /** The siblings that a get has found, as text. */
  readonly values?: readonly string[];
  /** From a get or a put of a value. */
  readonly context?: string;
  readonly etag?: string;
  /** The fencing token of a lease. */
  readonly token?: number;
  /**
   * `code` is a node's, or one of the ClientErrorCode values in client/errors.ts. It is "server_error" for a 5xx status
   * without a code.
   */
  readonly error?: { readonly code: string; readonly maybeApplied: boolean; readonly message: string };
}

const ROOT = fileURLToPath(new URL("../../../", import.meta.url));

/** The command line of each driver, in the repository's root. `make drivers` builds all but the first. */
export const DRIVERS = {
  "Node.js": `"${process.execPath}" test/contract/drivers/node.ts`,
  Bun: ".local/drivers/bun/node_modules/.bin/bun test/contract/drivers/node.ts",
  Python: "python3 -B test/contract/drivers/python.py threads",
  "Python with asyncio": ".local/e2e-python/bin/python -B test/contract/drivers/python.py asyncio",
  Go: ".local/drivers/go",
  Java: ".local/drivers/java",
} as const;

/** The drivers whose clients use streams by default. */
export const WITH_STREAMS: readonly string[] = [DRIVERS["Node.js"], DRIVERS.Bun, DRIVERS.Go, DRIVERS.Java];

export class Driver {
  /** What the driver has written to its standard error, which is also passed on. */
  log = "";
  readonly #process: ChildProcessByStdio<Writable, Readable, Readable>;
  readonly #pending = new Map<number, { resolve(reply: Reply): void; reject(error: Error): void }>();
  #exit: Error | undefined;
  #nextId = 0;

  constructor(commandLine: string, env = process.env) {
    this.#process = spawn("bash", ["-c", `exec ${commandLine}`], {
      cwd: ROOT,
      env,
      stdio: ["pipe", "pipe", "pipe"],
    });
    this.#process.stderr.setEncoding("utf8").on("data", (text: string) => {
      this.log += text;
      process.stderr.write(text);
    });
    // A write to a driver that has exited is reported below.
    this.#process.stdin.on("error", () => undefined);
    this.#process.once("close", () => {
      this.#exit = new Error(`the driver has exited; see its output: ${commandLine}`);
      for (const pending of this.#pending.values()) pending.reject(this.#exit);
    });
    createInterface(this.#process.stdout).on("line", (line) => {
      const { id, ...reply } = JSON.parse(line) as Reply & { id: number };
      this.#pending.get(id)!.resolve(reply);
      this.#pending.delete(id);
    });
  }

  /** Rejects only if the driver has exited. */
  run(command: Command): Promise<Reply> {
    if (this.#exit !== undefined) return Promise.reject(this.#exit);
    const id = this.#nextId++;
    this.#process.stdin.write(`${JSON.stringify({ id, ...command })}\n`);
    return new Promise((resolve, reject) => this.#pending.set(id, { resolve, reject }));
  }

  close(): void {
    this.#process.kill();
  }
}
