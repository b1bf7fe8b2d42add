import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { ScriptedServer } from "../../client/scripted-server.ts";
import { cli } from "../run-cli.ts";

describe("dynamokv accept-stale-data", () => {
  const servers: ScriptedServer[] = [];
  const asked: string[] = [];
  let scratch = "";

  beforeEach(() => {
    scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-keep-"));
    writeFileSync(path.join(scratch, "secret"), `1 ${Buffer.alloc(32, 7).toString("base64")}\n`);
  });
  afterEach(async () => {
    rmSync(scratch, { recursive: true });
    asked.length = 0;
    await Promise.all(servers.splice(0).map((server) => server.stop()));
  });

  async function nodes(...states: string[]): Promise<string[]> {
    for (const [i, state] of states.entries())
      servers.push(
        await ScriptedServer.start(({ method, target }) => {
          if (method === "POST") asked.push(`${state} ${target}`);
          const body = JSON.stringify(
            method === "POST"
              ? { kept: true }
              : { state, recovery: { peersAhead: [] }, node: { id: `id-${i}`, name: `node-${i}` } },
          );
          return { status: 200, headers: { "Content-Type": "application/json" }, body };
        }),
      );
    return servers.map(({ endpoint }) => endpoint);
  }

  const run = (endpoints: readonly string[], ...more: string[]) =>
    cli([
      "accept-stale-data",
      "--admin",
      endpoints.join(","),
      "--secret-file",
      path.join(scratch, "secret"),
      ...more,
    ]);

  it("says which nodes it is about, and does nothing without --yes", async () => {
    const { code, err } = await run(await nodes("serving", "obsolete"));
    expect([code, asked]).to.deep.equal([2, []]);
    expect(err).to.include("node-1").and.not.to.include("node-0");
  });

  it("gives its word to those that are obsolete, and to no others", async () => {
    const { code, out } = await run(
      await nodes("obsolete", "serving", "obsolete"),
      "--yes",
      "--output",
      "json",
    );
    expect([code, JSON.parse(out)]).to.deep.equal([0, { kept: ["node-0", "node-2"] }]);
    expect(asked).to.deep.equal(Array(2).fill("obsolete /admin/v1/stale-data/accept"));
  });

  it("has nothing to do where none is", async () => {
    const { code, out } = await run(await nodes("serving"));
    expect([code, out, asked]).to.deep.equal([0, "no node is obsolete\n", []]);
  });
});
