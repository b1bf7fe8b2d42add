import dns from "node:dns";
import { expect } from "chai";
import {
  oneValue,
  type ScriptedResponse,
  ScriptedServer,
  severalValues,
  written,
} from "../../support/clients/scripted-server.ts";
import { SERVING_NODE } from "../common/api/serving-node.ts";
import { cli, type CliRun } from "../../support/clients/run-cli.ts";

/** Sets the window title, sets a color with the single-byte CSI, and reverses the text that follows. */
const HOSTILE = "a\tb\u001B]0;renamed\u0007\u009B31m\u202Ecod.exe\r\n";
const HARMLESS = "a\tb\\u001b]0;renamed\\u0007\\u009b31m\\u202ecod.exe\\u000d\n";

describe("dynamokv on a terminal", () => {
  async function runAgainst(
    response: ScriptedResponse,
    args: readonly string[],
    atTerminal: boolean,
  ): Promise<CliRun> {
    const server = await ScriptedServer.start(() => response);
    try {
      const endpoints = ["--endpoint", server.endpoint, "--admin", server.endpoint];
      return await cli([...args, ...endpoints, "--timeout-ms", "10000"], { atTerminal });
    } finally {
      await server.stop();
    }
  }

  it("escapes control characters on a terminal, and writes the raw bytes elsewhere", async () => {
    expect((await runAgainst(oneValue(HOSTILE), ["get", "a", "b"], true)).out).to.equal(HARMLESS);
    expect((await runAgainst(oneValue(HOSTILE), ["get", "a", "b"], false)).out).to.equal(HOSTILE);
  });

  it("escapes everything that comes from a server: siblings, errors and nodes", async () => {
    const error = { error: { code: "bad_request", message: HOSTILE, requestId: HOSTILE } };
    const rejection = {
      status: 400,
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify(error),
    };
    const nodes = [{ ...SERVING_NODE, name: HOSTILE, status: "down", reason: HOSTILE, version: HOSTILE }];
    const health = { status: "ok", summary: HOSTILE, issues: [] };
    const cluster = { ...rejection, status: 200, body: JSON.stringify({ health, nodes }) };
    for (const [response, ...args] of [
      [severalValues(HOSTILE, "x"), "get", "a", "b"],
      [rejection, "get", "a", "b"],
      [rejection, "status"],
      [cluster, "status"],
    ] as const) {
      const { out, err } = await runAgainst(response, args, true);
      expect(out + err, args.join(" ")).to.match(/renamed/);
      expect(out + err, args.join(" ")).not.to.match(/(?![\n\t])[\p{Control}\p{Bidi_Control}]/u);
    }
  });

  it("keeps JSON output equivalent after escaping", async () => {
    const { out } = await runAgainst(
      oneValue(JSON.stringify(HOSTILE)),
      ["get", "a", "b", "--output", "json"],
      true,
    );
    const { siblings } = JSON.parse(out) as { siblings: { json: string }[] };
    expect(out).to.contain("\\u009b").and.not.to.contain("\u009B");
    expect(siblings[0]!.json).to.equal(HOSTILE);
  });
});

describe("errors when no node responds", () => {
  const deadEndpoints: string[] = [];

  before(async () => {
    const servers = await Promise.all([1, 2].map(() => ScriptedServer.start(() => written)));
    await Promise.all(servers.map((server) => server.stop()));
    deadEndpoints.push(...servers.map(({ endpoint }) => endpoint));
  });

  it("lists every client port that was tried", async () => {
    const { err } = await cli(["get", "b", "k", "--endpoint", deadEndpoints.join(",")]);
    for (const endpoint of deadEndpoints)
      expect(err).to.match(new RegExp(`after 5 attempts at .*${endpoint}`));
  });

  it("lists every admin port that was tried", async () => {
    const { err } = await cli(["ring", "--admin", deadEndpoints.join(",")]);
    expect(err).to.include(
      `no response from any of ${deadEndpoints.join(", ")}: cannot connect to ${deadEndpoints[0]}: `,
    );
  });
});

describe("dynamokv without DNS", () => {
  const { lookup } = dns;
  afterEach(() => Object.assign(dns, { lookup }));

  it("says that the names do not resolve, instead of advising a longer timeout", async () => {
    Object.assign(dns, { lookup: () => undefined });
    const { err } = await cli([
      "doctor",
      "--admin",
      "http://a.invalid:1,http://b.invalid:1",
      "--timeout-ms",
      "10",
    ]);
    expect(err)
      .to.include("its name did not resolve")
      .and.include("Check DNS")
      .and.not.include("--timeout-ms");
  });
});
