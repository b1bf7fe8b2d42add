import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { promisify } from "node:util";
import type * as Client from "../../../client/client.ts";

/** The last commit of the previous version. The Makefile builds it, and test/kubernetes/harness names it too. */
export const PREVIOUS_COMMIT = "ee8421a52";

/** The programs of an earlier commit, which test/faults/build-earlier-versions.sh has compiled. */
export class EarlierVersion {
  /** The entry point of its node. */
  readonly nodeMain: string;
  readonly #dist: string;

  /** Throws if the commit has not been built. */
  constructor(commit: string) {
    this.#dist = path.join(import.meta.dirname, "../../../dist/earlier", commit, "dist");
    this.nodeMain = path.join(this.#dist, "node/main.js");
    if (!existsSync(this.nodeMain))
      throw new Error(`run test/faults/build-earlier-versions.sh ${commit} first`);
  }

  /** Opens its Node.js client, which has today's type because programs must keep working. */
  openClient(options: ConstructorParameters<typeof Client.DynamoClient>[0]): Client.DynamoClient {
    const client = createRequire(import.meta.url)(path.join(this.#dist, "client/client.js")) as typeof Client;
    return new client.DynamoClient(options);
  }

  /** Runs its CLI. Returns the output, and rejects unless the exit code is 0. */
  async command(args: readonly string[]): Promise<string> {
    const main = path.join(this.#dist, "cli/main.js");
    return (await promisify(execFile)(process.execPath, [main, ...args])).stdout;
  }
}
