import { expect } from "chai";
import {
  oneValue,
  type ScriptedAnswer,
  ScriptedServer,
  severalValues,
  written,
} from "../client/scripted-server.ts";
import { cli, type CliRun } from "./run-cli.ts";

/** Sets the window title, sets a color with the single-byte CSI, and reverses the text that follows. */
const HOSTILE = "a\tb\u001B]0;renamed\u0007\u009B31m\u202Ecod.exe\r\n";
const HARMLESS = "a\tb\\u001b]0;renamed\\u0007\\u009b31m\\u202ecod.exe\\u000d\n";

describe("dynamokv at a terminal", () => {
  async function answered(
    answer: ScriptedAnswer,
    args: readonly string[],
    atTerminal: boolean,
  ): Promise<CliRun> {
    const server = await ScriptedServer.start(() => answer);
    try {
      const endpoints = ["--endpoint", server.endpoint, "--admin", server.endpoint];
      return await cli([...args, ...endpoints, "--timeout-ms", "10000"], { atTerminal });
    } finally {
      await server.stop();
    }
  }

  it("shows what a terminal would obey, and writes a value's own bytes anywhere else", async () => {
    expect((await answered(oneValue(HOSTILE), ["get", "a", "b"], true)).out).to.equal(HARMLESS);
    expect((await answered(oneValue(HOSTILE), ["get", "a", "b"], false)).out).to.equal(HOSTILE);
  });

  it("shows it in all that a server says: siblings, errors, members", async () => {
    const error = { error: { code: "bad_request", message: HOSTILE, requestId: HOSTILE } };
    const refused = {
      status: 400,
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify(error),
    };
    const about = { address: HOSTILE, clientAddress: HOSTILE, believed: "down", reason: HOSTILE };
    const member = { ...about, id: HOSTILE, state: HOSTILE, downSince: null, suspectedBy: [HOSTILE] };
    const members = { ...refused, status: 200, body: JSON.stringify({ members: [member] }) };
    for (const [answer, ...args] of [
      [severalValues(HOSTILE, "x"), "get", "a", "b"],
      [refused, "get", "a", "b"],
      [refused, "status"],
      [members, "members"],
    ] as const) {
      const { out, err } = await answered(answer, args, true);
      expect(out + err, args.join(" ")).to.match(/renamed/);
      expect(out + err, args.join(" ")).not.to.match(/(?![\n\t])[\p{Control}\p{Bidi_Control}]/u);
    }
  });

  it("leaves JSON the same JSON", async () => {
    const { out } = await answered(
      oneValue(JSON.stringify(HOSTILE)),
      ["get", "a", "b", "--output", "json"],
      true,
    );
    const { siblings } = JSON.parse(out) as { siblings: { json: string }[] };
    expect(out).to.contain("\\u009b").and.not.to.contain("\u009B");
    expect(siblings[0]!.json).to.equal(HOSTILE);
  });
});

describe("an error while no node answers", () => {
  const gone: string[] = [];

  before(async () => {
    const servers = await Promise.all([1, 2].map(() => ScriptedServer.start(() => written)));
    await Promise.all(servers.map((server) => server.stop()));
    gone.push(...servers.map(({ endpoint }) => endpoint));
  });

  it("names every client port that was tried", async () => {
    const { err } = await cli(["get", "b", "k", "--endpoint", gone.join(",")]);
    for (const endpoint of gone) expect(err).to.match(new RegExp(`after 5 attempts at .*${endpoint}`));
  });

  it("names every admin port that was tried", async () => {
    const { err } = await cli(["ring", "--admin", gone.join(",")]);
    expect(err).to.include(`none of ${gone.join(", ")} answers: cannot connect to ${gone[0]}: `);
  });
});
