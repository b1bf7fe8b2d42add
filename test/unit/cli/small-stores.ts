import { mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { DynamoClient } from "../../../client/client.ts";
import { SmallStore } from "../client/small-store.ts";
import { cli, type CliRun } from "./run-cli.ts";

interface Opened {
  readonly store: SmallStore;
  readonly client: DynamoClient;
  /** Runs a CLI command against this store. */
  readonly run: (...args: string[]) => Promise<CliRun>;
}

/** The fake stores and temporary directory of one test. `close` cleans them up. */
export class SmallStores {
  readonly #opened: Opened[] = [];
  readonly folder = mkdtempSync(path.join(os.tmpdir(), "dynamokv-stores-"));

  async start(): Promise<Opened> {
    const store = await SmallStore.start();
    const { endpoint } = store.server;
    const client = new DynamoClient({ endpoints: [endpoint] });
    const to = ["--endpoint", endpoint, "--admin", endpoint];
    const opened = { store, client, run: (...args: string[]) => cli([...args, ...to]) };
    this.#opened.push(opened);
    return opened;
  }

  async end(): Promise<void> {
    rmSync(this.folder, { recursive: true });
    for (const { store, client } of this.#opened) {
      client.close();
      await store.server.stop();
    }
  }
}
