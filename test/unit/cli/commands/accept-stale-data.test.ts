import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { ScriptedServer } from "../../../support/clients/scripted-server.ts";
import { cli } from "../../../support/clients/run-cli.ts";

describe("dynamokv accept-stale-data", () => {
  const servers: ScriptedServer[] = [];
  const posts: string[] = [];
  let scratch = "";

  beforeEach(() => {
    scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-stale-"));
    writeFileSync(path.join(scratch, "secret"), `1 ${Buffer.alloc(32, 7).toString("base64")}\n`);
  });
  afterEach(async () => {
    rmSync(scratch, { recursive: true });
    posts.length = 0;
    await Promise.all(servers.splice(0).map((server) => server.stop()));
  });

  async function nodes(...states: string[]): Promise<string[]> {
    for (const [i, state] of states.entries())
      servers.push(
        await ScriptedServer.start(({ method, target }) => {
          if (method === "POST") posts.push(`${state} ${target}`);
          const body = JSON.stringify(
            method === "POST"
              ? { accepted: true }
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

  it("lists the affected nodes and changes nothing without --yes", async () => {
    const { code, err } = await run(await nodes("serving", "stale"));
    expect([code, posts]).to.deep.equal([2, []]);
    expect(err).to.include("node-1").and.not.to.include("node-0");
  });

  it("accepts the data of stale nodes only", async () => {
    const { code, out } = await run(await nodes("stale", "serving", "stale"), "--yes", "--output", "json");
    expect([code, JSON.parse(out)]).to.deep.equal([0, { accepted: ["node-0", "node-2"] }]);
    expect(posts).to.deep.equal(Array(2).fill("stale /admin/v1/stale-data/accept"));
  });

  it("does nothing if no node is stale", async () => {
    const { code, out } = await run(await nodes("serving"));
    expect([code, out, posts]).to.deep.equal([0, "no node has stale data\n", []]);
  });
});
