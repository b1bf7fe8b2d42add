import { mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { ensureClusterSecret, readSecretKeys } from "../../../cli/secrets.ts";
import { DynamoClient } from "../../../client/client.ts";
import { TestStore } from "./test-store.ts";
import { cli, type CliRun } from "./run-cli.ts";

interface StoreInstance {
  readonly store: TestStore;
  readonly client: DynamoClient;
  /** Runs a CLI command against this store. */
  readonly run: (...args: string[]) => Promise<CliRun>;
}

/** The stores and temporary directory of one test. `close` cleans them up. */
export class TestStores {
  readonly #instances: StoreInstance[] = [];
  readonly directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-stores-"));
  /** Shared by all stores, so that they trust each other's backups. */
  readonly secretFile = path.join(this.directory, "secret");

  async start(options?: { members: number }): Promise<StoreInstance> {
    const store = await TestStore.start(options);
    const { endpoint } = store.server;
    const client = new DynamoClient({ endpoints: [endpoint] });
    await ensureClusterSecret(this.secretFile);
    store.node.clusterKeys = readSecretKeys(this.secretFile);
    const to = ["--endpoint", endpoint, "--admin", endpoint, "--secret-file", this.secretFile];
    const instance = { store, client, run: (...args: string[]) => cli([...args, ...to]) };
    this.#instances.push(instance);
    return instance;
  }

  async close(): Promise<void> {
    rmSync(this.directory, { recursive: true });
    for (const { store, client } of this.#instances) {
      client.close();
      await store.stop();
    }
  }
}
