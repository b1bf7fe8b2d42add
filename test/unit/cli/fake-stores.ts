import { mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { ensureClusterSecret } from "../../../cli/secrets.ts";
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
  /** Shared by all stores, so that they trust each other's backups. */
  readonly secretFile = path.join(this.directory, "secret");

  async start(): Promise<StoreInstance> {
    const store = await FakeStore.start();
    const { endpoint } = store.server;
    const client = new DynamoClient({ endpoints: [endpoint] });
    await ensureClusterSecret(this.secretFile);
    const to = ["--endpoint", endpoint, "--admin", endpoint, "--secret-file", this.secretFile];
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
