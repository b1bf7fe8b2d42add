import type { DynamoClient } from "../../client/client.ts";
import { DynamoError } from "../../client/errors.ts";
import { isObject, parseJson } from "../../client/http.ts";
import { retryWrite, withRetries } from "../retry.ts";
import { mayResume, RESTORE_BUCKET, type ResumeFlags } from "./resume.ts";

/**
 * The record behind `restore --once`. It is a key without a TTL in the restored cluster, so it lasts exactly as long
 * as the data that a second run would overwrite.
 */

interface RestoreRun {
  /** The ID of the backup. */
  readonly backup: string;
  readonly job: string | undefined;
  /** ISO 8601. Absent until every key has been restored. */
  readonly finishedAt?: string;
}

export class RestoreRecord {
  readonly #client: DynamoClient;
  readonly #key: string;
  /** A majority of the owners, so that a read finds the record whatever the cluster's default quorums are. */
  readonly #quorum: number;

  constructor(client: DynamoClient, name: string, replicas: number) {
    this.#client = client;
    this.#key = `once.${name}`;
    this.#quorum = Math.floor(replicas / 2) + 1;
  }

  /**
   * Resolves with the earlier run if it finished. Rejects with invalid_argument if it did not, and `flags` do not
   * resume it.
   */
  async findFinished(flags: ResumeFlags): Promise<RestoreRun | undefined> {
    const options = { r: this.#quorum, pr: this.#quorum };
    const { siblings } = await withRetries(() => this.#client.get(RESTORE_BUCKET, this.#key, options));
    const runs = siblings.map(({ bytes }) => parseJson(bytes)).filter(isObject) as unknown as RestoreRun[];
    const finished = runs.find(({ finishedAt }) => finishedAt !== undefined);
    if (finished !== undefined || runs.every((run) => mayResume(flags, run))) return finished;
    const message =
      `this restore of ${runs[0]!.backup} has run before and did not finish. Running it again would undo what ` +
      "clients have done since. If you want that, use another value for --once";
    throw new DynamoError(message, { code: "invalid_argument" });
  }

  async write(run: RestoreRun): Promise<void> {
    const options = { w: this.#quorum, pw: this.#quorum };
    await retryWrite((attempt) =>
      this.#client.put(RESTORE_BUCKET, this.#key, run, { ...options, ...attempt }),
    );
  }
}
