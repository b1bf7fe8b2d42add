import { isDeepStrictEqual } from "node:util";
import { parseSecretKeys, type SecretKey } from "../../common/api/credentials.ts";
import type { Log } from "../../common/log.ts";
import type { Timers } from "../core/ports/runtime.ts";
import { readSmallFile, UnusableFile, watchFile } from "./watched-file.ts";

const MAX_FILE_BYTES = 64 * 1024;
const RETIRED_VERIFIES_MS = 30 * 24 * 60 * 60 * 1000;

/**
 * The secret that the members of a cluster share. common/api/credentials.ts describes its file. The keys can
 * change at any time (`watchSecretFile`), so nobody keeps one.
 */
export class ClusterSecret {
  #keys!: readonly SecretKey[];
  #byId!: ReadonlyMap<number, SecretKey>;
  #current!: SecretKey;
  readonly #wallMs: () => number;

  /** `keys` are in the order of the file. At least one of them is not retired. */
  constructor(keys: readonly SecretKey[], wallMs: () => number) {
    this.#wallMs = wallMs;
    this.replace(keys);
  }

  /** `keys` are as in the constructor. */
  replace(keys: readonly SecretKey[]): void {
    const current = keys.find((key) => key.retiredMs === undefined);
    if (current === undefined) throw new TypeError("a cluster secret needs a key that is not retired");
    this.#current = current;
    this.#keys = keys;
    this.#byId = new Map(keys.map((key) => [key.id, key]));
  }

  get current(): SecretKey {
    return this.#current;
  }

  /** All that are in the file. */
  get keys(): readonly SecretKey[] {
    return this.#keys;
  }

  /** Those that verify, in the order of the file. */
  get accepted(): readonly SecretKey[] {
    return this.#keys.filter(({ id }) => this.verifying(id) !== undefined);
  }

  /** The key that verifies proofs and tags named `id`. Undefined if unknown, or retired for too long. */
  verifying(id: number): SecretKey | undefined {
    const key = this.#byId.get(id);
    if (key?.retiredMs === undefined) return key;
    return this.#wallMs() - key.retiredMs <= RETIRED_VERIFIES_MS ? key : undefined;
  }
}

/** Lists every problem of a secret file, each with its line. */
export class BadSecretFile extends UnusableFile {
  readonly problems: readonly string[];

  constructor(path: string, problems: readonly string[]) {
    const remedy =
      "Use a copy of the file that the other nodes have, or make the first: dynamokv secret new FILE";
    super(`cluster secret ${path}: ${problems.join("; ")}. ${remedy}`);
    this.problems = problems;
  }
}

/** Throws BadSecretFile. `warnings` are for the log: the file works, but could be safer. */
export async function readSecretFile(
  path: string,
): Promise<{ keys: readonly SecretKey[]; warnings: readonly string[] }> {
  const { bytes, mode } = await readSmallFile(path, MAX_FILE_BYTES).catch((error: unknown) => {
    throw new BadSecretFile(path, [`cannot be read (${(error as Error).message})`]);
  });
  const warnings: string[] = [];
  if ((mode & 0o004) !== 0) warnings.push(`every user of this machine can read ${path}: run chmod 600 on it`);
  const { keys, problems } = parseSecretKeys(bytes.toString());
  if (problems.length > 0) throw new BadSecretFile(path, problems);
  return { keys, warnings };
}

export interface SecretWatchOptions {
  readonly path: string;
  readonly secret: ClusterSecret;
  readonly timers: Pick<Timers, "after">;
  readonly log: Log;
  readonly everyMs?: number;
}

const EVERY_MS = 5_000;

/**
 * Uses what is new in the secret file at once. So a key is replaced without a restart. Connections between
 * nodes stay open meanwhile. A file that cannot be used changes nothing.
 */
export function watchSecretFile(options: SecretWatchOptions): void {
  const { path, secret, timers, log, everyMs = EVERY_MS } = options;
  watchFile({
    everyMs,
    timers,
    look: async () => {
      const { keys } = await readSecretFile(path);
      if (isDeepStrictEqual(keys, secret.keys)) return;
      secret.replace(keys);
      const [signs, accepts] = [secret.current.id, secret.accepted.map(({ id }) => id)];
      const message = `the cluster secret has changed: this node signs with key ${signs} and accepts ${accepts.join(", ")}`;
      log({ level: "info", event: "secret_changed", message, signs, accepts });
    },
    refused: (problem) => {
      const message = `this node keeps the cluster secret that it has: ${problem}`;
      log({ level: "error", event: "secret_file_rejected", message });
    },
  });
}
