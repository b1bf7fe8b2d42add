import { mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { DynamoClient } from "../../../client/client.ts";
import { FakeStore } from "../client/fake-store.ts";
import { cli, type CliRun } from "./run-cli.ts";

interface StoreInstance {
  readonly store: FakeStore;
  readonly client: DynamoClient;
  /** Runs a CLI command against this store. */
  readonly run: (...args: string[]) => Promise<CliRun>;
}

/** The fake stores and temporary directory of one test. `close` cleans them up. */
export class FakeStores {
  readonly #instances: StoreInstance[] = [];
  readonly directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-stores-"));

  async start(): Promise<StoreInstance> {
    const store = await FakeStore.start();
    const { endpoint } = store.server;
    const client = new DynamoClient({ endpoints: [endpoint] });
    const to = ["--endpoint", endpoint, "--admin", endpoint];
    const instance = { store, client, run: (...args: string[]) => cli([...args, ...to]) };
    this.#instances.push(instance);
    return instance;
  }

  async close(): Promise<void> {
    rmSync(this.directory, { recursive: true });
    for (const { store, client } of this.#instances) {
      client.close();
      await store.server.stop();
    }
  }
}
