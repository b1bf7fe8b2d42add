import { closeSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { salvageFiles, storageFiles } from "../../node/adapters/sqlite/data-dir.ts";
import { EARLY_BUCKET, earlyRow, writeEarlyDatabase } from "../support/real/early-database.ts";
import { SingleNode, type SingleNodeOptions } from "../support/real/single-node.ts";

const RESTRICTIONS: Readonly<Record<string, SingleNodeOptions>> = {
  "6 GiB of address space": { shell: `ulimit -v ${6 * 1024 * 1024};` },
  "no JIT compiler": { env: { NODE_OPTIONS: "--jitless" } },
};

for (const [restriction, options] of Object.entries(RESTRICTIONS))
  describe(`a node that has started with ${restriction}`, () => {
    let node: SingleNode;
    const logFile = (): string => path.join(node.directory, "log");

    async function start(): Promise<void> {
      const log = openSync(logFile(), "w");
      await node.spawn({ ...options, stdio: ["ignore", log, log] });
      closeSync(log);
      await node.waitUntilServing().catch((cause: unknown) => {
        throw new Error(`the node did not start:\n${readFileSync(logFile(), "utf8").slice(-2_000)}`, {
          cause,
        });
      });
    }

    async function read(bucket: string, key: string): Promise<string[]> {
      return (await node.client.get(bucket, key)).siblings.map((sibling) => sibling.text());
    }

    beforeEach(async () => {
      node = new SingleNode();
      await start();
      await node.client.put("carts", "ada", "apples");
    });

    afterEach(() => node.remove());

    it("restarts after a crash, and after a clean stop", async () => {
      for (const signal of ["SIGKILL", "SIGTERM"] as const) {
        await node.terminate(signal);
        await start();
        expect(await read("carts", "ada"), signal).to.deep.equal(["apples"]);
      }
    });

    it("salvages its database", async () => {
      await node.terminate("SIGKILL");
      writeFileSync(salvageFiles(storageFiles(node.dataDir).data).request, "");
      await start();
      expect(readFileSync(logFile(), "utf8")).to.include("database_salvaged");
      expect(await read("carts", "ada")).to.deep.equal(["apples"]);
    });

    it("migrates its database", async () => {
      await node.terminate();
      const { data, ackLog } = storageFiles(node.dataDir);
      for (const file of [data, ackLog]) rmSync(file);
      writeEarlyDatabase(data, 6, [earlyRow("eve", Buffer.from("pears"))]);
      await start();
      expect(readFileSync(logFile(), "utf8")).to.include("database_migrated");
      expect(await read(EARLY_BUCKET, "eve")).to.deep.equal(["pears"]);
    });
  });
