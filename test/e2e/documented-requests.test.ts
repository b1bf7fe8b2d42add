import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { expect } from "chai";
import { readBlocks } from "../support/shell-blocks.ts";
import { type ScriptedResponse, ScriptedServer, written } from "../support/clients/scripted-server.ts";
import { PYTHON } from "./python-runner.ts";

describe("the HTTP reference's example for Python's requests", () => {
  const program = `import json, requests, sys, uuid
session, url, merge = requests.Session(), sys.argv[1], list
${readBlocks("docs/http.md", "python")[0]!}`;

  /** Resolves with whether the example has ended without an error. */
  async function succeeds(responseToPut: ScriptedResponse): Promise<boolean> {
    const read = { status: 200, body: JSON.stringify({ siblings: [], context: "none" }) };
    const proxy = await ScriptedServer.start(({ method }) => (method === "PUT" ? responseToPut : read));
    const run = promisify(execFile)(PYTHON, ["-B", "-c", program, proxy.endpoint]);
    const [{ status }] = await Promise.allSettled([run]);
    await proxy.stop();
    return status === "fulfilled";
  }

  it("does not take a proxy's redirect to a login page for a successful put", async () => {
    expect(await succeeds(written)).to.equal(true);
    expect(await succeeds({ status: 302, headers: { Location: "/login" } })).to.equal(false);
  });
});
