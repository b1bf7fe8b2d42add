import { isDeepStrictEqual } from "node:util";
import { parseSecretKeys, type SecretKey } from "../../common/api/credentials.ts";
import type { Log } from "../../common/log.ts";
import type { Timers } from "../core/ports/runtime.ts";
import { readSmallFile, UnusableFile, watchFile } from "./watched-file.ts";

const MAX_FILE_BYTES = 64 * 1024;
const RETIRED_KEY_GRACE_MS = 30 * 24 * 60 * 60 * 1000;

/**
 * The cluster secret; common/api/credentials.ts describes its file format. The keys can be replaced at any
 * time (see `watchSecretFile`), so callers must not cache them.
 */
export class ClusterSecret {
  #keys!: readonly SecretKey[];
  #byId!: ReadonlyMap<number, SecretKey>;
  #current!: SecretKey;
  readonly #wallMs: () => number;

  /** `keys` are in file order, and at least one must not be retired. */
  constructor(keys: readonly SecretKey[], wallMs: () => number) {
    this.#wallMs = wallMs;
    this.replace(keys);
  }

  /** Replaces all keys, with the same requirements as the constructor. */
  replace(keys: readonly SecretKey[]): void {
    const current = keys.find((key) => key.retiredMs === undefined);
    if (current === undefined) throw new TypeError("the cluster secret must have a key that is not retired");
    this.#current = current;
    this.#keys = keys;
    this.#byId = new Map(keys.map((key) => [key.id, key]));
  }

  get current(): SecretKey {
    return this.#current;
  }

  get keys(): readonly SecretKey[] {
    return this.#keys;
  }

  /** The keys that are accepted for verification, in file order. */
  get accepted(): readonly SecretKey[] {
    return this.#keys.filter(({ id }) => this.verificationKey(id) !== undefined);
  }

  /**
   * Returns the key with this ID for verification, or undefined if it is unknown or was retired too long ago.
   */
  verificationKey(id: number): SecretKey | undefined {
    const key = this.#byId.get(id);
    if (key?.retiredMs === undefined) return key;
    return this.#wallMs() - key.retiredMs <= RETIRED_KEY_GRACE_MS ? key : undefined;
  }
}

/** Lists every problem in a secret file with its line number. */
export class InvalidSecretFile extends UnusableFile {
  readonly problems: readonly string[];

  constructor(path: string, problems: readonly string[]) {
    const remedy =
      "Copy the file from another node, or create one for a new cluster with: dynamokv secret new FILE";
    super(`cluster secret ${path}: ${problems.join("; ")}. ${remedy}`);
    this.problems = problems;
  }
}

/**
 * Rejects with InvalidSecretFile. `warnings` describe a file that is usable but insecure, and should be
 * logged.
 */
export async function readSecretFile(
  path: string,
): Promise<{ keys: readonly SecretKey[]; warnings: readonly string[] }> {
  const { bytes, mode } = await readSmallFile(path, MAX_FILE_BYTES).catch((error: unknown) => {
    throw new InvalidSecretFile(path, [`cannot read the file (${(error as Error).message})`]);
  });
  const warnings: string[] = [];
  if ((mode & 0o004) !== 0) warnings.push(`${path} is world-readable; run chmod 600 on it`);
  const { keys, problems } = parseSecretKeys(bytes.toString());
  if (problems.length > 0) throw new InvalidSecretFile(path, problems);
  return { keys, warnings };
}

export interface SecretWatchOptions {
  readonly path: string;
  readonly secret: ClusterSecret;
  readonly timers: Pick<Timers, "after">;
  readonly log: Log;
  readonly intervalMs?: number;
}

const POLL_INTERVAL_MS = 5_000;

/**
 * Reloads the secret file when it changes, so that keys can be rotated without a restart and without dropping
 * peer connections. An invalid file is logged and ignored.
 */
export function watchSecretFile(options: SecretWatchOptions): void {
  const { path, secret, timers, log, intervalMs = POLL_INTERVAL_MS } = options;
  watchFile({
    intervalMs,
    timers,
    reload: async () => {
      const { keys } = await readSecretFile(path);
      if (isDeepStrictEqual(keys, secret.keys)) return;
      secret.replace(keys);
      const [signingKeyId, acceptedKeyIds] = [secret.current.id, secret.accepted.map(({ id }) => id)];
      const message = `reloaded the cluster secret: signing with key ${signingKeyId}, accepting keys ${acceptedKeyIds.join(", ")}`;
      log({ level: "info", event: "secret_changed", message, signingKeyId, acceptedKeyIds });
    },
    onError: (problem) => {
      const message = `cannot reload the cluster secret; keeping the current one: ${problem}`;
      log({ level: "error", event: "secret_file_rejected", message });
    },
  });
}
