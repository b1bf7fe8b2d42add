import { X509Certificate } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { Command } from "commander";
import { addGlobalOptions, globalOptions, openAdmins, openClient } from "../../../cli/global-options.ts";
import {
  errorResponse,
  noValue,
  oneValue,
  type Script,
  ScriptedServer,
  severalValues,
  written,
} from "../../support/clients/scripted-server.ts";
import { certificate, type TestCertificate } from "../../support/certificates.ts";
import { cli } from "../../support/clients/run-cli.ts";

describe("dynamokv", () => {
  const servers: ScriptedServer[] = [];
  let scratch = "";

  beforeEach(() => (scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-cli-"))));
  afterEach(async () => {
    rmSync(scratch, { recursive: true });
    await Promise.all(servers.splice(0).map((server) => server.stop()));
  });

  async function serve(script: Script, identity?: TestCertificate): Promise<ScriptedServer> {
    const server = await ScriptedServer.start(script, identity);
    servers.push(server);
    return server;
  }

  describe("usage", () => {
    it("the help lists every command, the exit codes and examples", async () => {
      const { code, out } = await cli(["--help"]);
      expect(code).to.equal(0);
      const commands = [
        "put",
        "get",
        "delete",
        "renew",
        "list",
        "export",
        "import",
        "bench",
        "locate",
        "status",
        "doctor",
        "ring",
        "repair",
        "accept-stale-data",
        "quarantine-records",
        "node",
        "operator",
        "local",
      ];
      for (const command of commands) expect(out).to.match(new RegExp(`^  ${command} `, "m"));
      expect(out, "each command is in a group").not.to.match(/^Commands:/m);
      expect(out).to.include("Exit codes:").and.include("Examples:").and.include("DYNAMOKV_ENDPOINTS");
    });

    it("every command has its own help, including the global options", async () => {
      const { out: all } = await cli(["--help"]);
      const listed = all.slice(all.indexOf("Key commands:"), all.indexOf("\n  help "));
      const commands = [...listed.matchAll(/^ {2}([a-z-]+) /gm)].map(([, name]) => name!);
      expect(commands).to.have.length.greaterThan(20);
      for (const command of commands) {
        // The first form loads only that command; the second loads all of them.
        const help = await cli([command, "--help"]);
        expect(help, command).to.deep.equal(await cli(["help", command]));
        expect([help.code, help.out.includes("--endpoint <url,...>")], command).to.deep.equal([0, true]);
      }
    });

    it("an unknown subcommand is reported as such, also where there is a default one", async () => {
      for (const line of ["bucket delete carts", "backup ls", "user remove-all", "ring status", "local ls"]) {
        const args = line.split(" ");
        const { code, err } = await cli(args);
        expect([code, err.includes(`unknown command '${args[1]}'`)], err).to.deep.equal([2, true]);
      }
      expect((await cli(["backup", "--from", "b", "list"])).err).to.include("a command before '--from'");
    });

    it("--version prints the package version", async () => {
      const { version } = JSON.parse(readFileSync("package.json", "utf8")) as { version: string };
      expect(await cli(["--version"])).to.deep.equal({ code: 0, out: `${version}\n`, err: "" });
    });

    it("invalid usage exits with 2, prints to stderr and sends no request", async () => {
      const server = await serve(() => written);
      const to = ["--endpoint", server.endpoint];
      for (const args of [
        ["bogus"],
        ["get", "only-bucket"],
        ["get", "b", "k", "--r", "9"],
        ["get", "b", "k", "--output", "xml"],
        ["put", "b", "k"],
        ["put", "b", "k", "v", "--file", "f"],
        ["put", "b", "k", "v", "--context", ""],
        ["put", "b", "k", "v", "--context", "c", "--if-absent"],
        ["import", "-", "--missing", "--replace"],
        ["put", "b", "", "v"],
        ["put", "b", "k", "v", "--ttl", "30"],
        ["put", "b", "k", "v", "--ttl", "1h", "--ttl", "2h"],
        ["put", "b", "k", "--file", "a", "-f", "b"],
        // This is how Node.js decodes an argument that is not valid UTF-8.
        ["put", "b", "k", "caf\uFFFD"],
        ["get", "b", "k", "--sibling", "1", "--output", "json"],
        ["get", "b", "k", "--user", "a", "--user", "b"],
        ["delete", "b", "k", "--context", ""],
        ["export", "-", "--bucket", "a", "--bucket", "b"],
        ["list", ""],
        ["bucket", "stats", ""],
        ["export", path.join(scratch, "e"), "--bucket", ""],
        ["bench", "--read-ratio", "2"],
        ["get", "b", "k", "--timeout-ms", "0"],
        ["get", "b", "k", "--endpoint", "http://"],
      ]) {
        const { code, out, err } = await cli([...args, ...to]);
        expect([code, out], args.join(" ")).to.deep.equal([2, ""]);
        expect(err, args.join(" ")).to.match(/\S/);
      }
      expect(server.requests).to.have.length(0);
    });
  });

  describe("with a CA", () => {
    const identity = certificate("first");
    const withCa = ["--ca-file", identity.caFile];
    const commands = [
      ["get", "b", "k", "--endpoint"],
      ["ring", "show", "--user", "ada", "--admin"],
    ];
    afterEach(() => {
      delete process.env["DYNAMOKV_CA_FILE"];
      delete process.env["DYNAMOKV_ENDPOINTS"];
    });

    it("uses TLS for an address without a scheme", async () => {
      for (const command of commands) {
        const server = await serve(() => oneValue("1"), identity);
        const { err } = await cli([...command, new URL(server.endpoint).host, ...withCa]);
        expect(server.requests, err).to.not.have.length(0);
      }
    });

    it("refuses an http URL, unless it is a flag and the CA is from the environment", async () => {
      for (const command of commands) {
        const server = await serve(() => oneValue("1"));
        process.env["DYNAMOKV_CA_FILE"] = identity.caFile;
        process.env["DYNAMOKV_ENDPOINTS"] = server.endpoint;
        expect((await cli(["get", "b", "k"])).err).to.include("in the clear");
        expect((await cli([...command, server.endpoint, ...withCa])).err).to.include("in the clear");
        expect(server.requests).to.have.length(0);
        const { err } = await cli([...command, server.endpoint]);
        expect(server.requests, err).to.not.have.length(0);
      }
    });

    it("refuses an empty file", async () => {
      for (const command of commands) {
        const server = await serve(() => oneValue("1"));
        const { err } = await cli([...command, new URL(server.endpoint).host, "--ca-file", os.devNull]);
        expect(err).to.include("the CA is empty");
        expect(server.requests).to.have.length(0);
      }
    });

    it("refuses a file that is not PEM", async () => {
      const file = path.join(scratch, "ca.der");
      writeFileSync(file, new X509Certificate(identity.ca).raw);
      const { endpoint } = await serve(() => oneValue("1"), identity);
      const runs = await Promise.all(
        commands.map((command) => cli([...command, endpoint, "--ca-file", file])),
      );
      for (const { err } of runs) expect(err).to.include("not PEM");
    });

    it("ignores it for the local cluster", async () => {
      const program = addGlobalOptions(new Command()).parse(withCa, { from: "user" });
      openClient(globalOptions(program)).close();
      for (const admin of await openAdmins(globalOptions(program))) {
        expect(admin.endpoint).to.match(/^http:/);
        admin.close();
      }
    });
  });

  it("does not quote a password in a URL", async () => {
    for (const url of ["https://shop:s3cret@db:8443", "https://:s3cret@db,", "https://shop:s3cret,1@db"])
      for (const command of [
        ["get", "b", "k", "--endpoint"],
        ["bench", "--endpoint"],
        ["status", "--admin"],
      ])
        expect((await cli([...command, url])).err)
          .to.include("invalid endpoint")
          .and.not.include("s3cret");
  });

  it("does not quote a password in an argument that it refuses", async () => {
    const url = "https://shop:s3cret@db:1";
    for (const args of [
      ["get", "b", "k", `--endpoints=${url}`],
      ["get", "b", "k", "--password=s3cret"],
      ["ring", `--admins=${url}`],
      ["status", url],
      [url],
    ])
      expect((await cli(args)).err)
        .to.include("error: ")
        .and.not.include("s3cret");
  });

  describe("get", () => {
    it("writes only the value to stdout", async () => {
      const server = await serve(() => oneValue('{"a":1}'));
      const run = await cli(["get", "b", "k", "--endpoint", server.endpoint]);
      expect(run).to.deep.equal({ code: 0, out: '{"a":1}', err: "" });
    });

    it("exits with 3 for a missing key, and shows its context", async () => {
      const server = await serve(() => noValue("of-tombstone"));
      const text = await cli(["get", "b", "k", "--endpoint", server.endpoint]);
      expect([text.code, text.out]).to.deep.equal([3, ""]);
      expect(text.err).to.equal("dynamokv: no such key\ncontext: of-tombstone\n");
      const json = await cli(["get", "b", "k", "--endpoint", server.endpoint, "--output", "json"]);
      expect(json.code).to.equal(3);
      expect(JSON.parse(json.out)).to.deep.equal({
        siblings: [],
        context: "of-tombstone",
        owners: { responded: 3, total: 3 },
      });
    });

    it("reports how many owners responded if a missing key may exist on the others", async () => {
      for (const [owners, expected] of [
        ["2/3", "dynamokv: no such key\ncontext: none\n"],
        ["1/3", "dynamokv: no such key; only 1 of 3 owners responded\ncontext: none\n"],
      ] as const) {
        const response = noValue("none");
        const server = await serve(() => ({
          ...response,
          headers: { ...response.headers, "X-Dynamo-Owners": owners },
        }));
        expect((await cli(["get", "b", "k", "--endpoint", server.endpoint])).err).to.equal(expected);
      }
    });

    it("exits with 4 for siblings, writes nothing to stdout, and explains how to resolve them", async () => {
      const server = await serve(() => severalValues('["a"]', '["b"]'));
      const run = await cli(["get", "b", "it's", "--endpoint", server.endpoint]);
      expect([run.code, run.out]).to.deep.equal([4, ""]);
      expect(run.err)
        .to.include("[2]")
        .and.include(String.raw`put b 'it'\''s' MERGED-VALUE --context of-all`);
      const one = await cli(["get", "b", "k", "--sibling", "2", "--endpoint", server.endpoint]);
      expect(one).to.deep.equal({ code: 0, out: '["b"]', err: "" });
      expect((await cli(["get", "b", "k", "--sibling", "3", "--endpoint", server.endpoint])).code).to.equal(
        2,
      );
    });

    it("with JSON output, returns all siblings and the context and exits with 0", async () => {
      const server = await serve(() => severalValues('["a"]', '["b"]'));
      const run = await cli(["get", "b", "k", "-o", "json", "--endpoint", server.endpoint]);
      expect(run.code).to.equal(0);
      const body = JSON.parse(run.out) as { siblings: { value: string; json: unknown }[]; context: string };
      expect(body.context).to.equal("of-all");
      expect(body.siblings.map((sibling) => sibling.json)).to.deep.equal([["a"], ["b"]]);
      expect(Buffer.from(body.siblings[0]!.value, "base64").toString()).to.equal('["a"]');
    });

    it("with JSON output, does not round the numbers in a value", async () => {
      const value = '{"id":9007199254740993,"big":1e999}';
      const server = await serve(() => severalValues(value, "[]"));
      const run = await cli(["get", "b", "k", "-o", "json", "--endpoint", server.endpoint]);
      expect(run.out).to.include(`"json":${value}`);
    });
  });

  describe("put and delete", () => {
    it("takes the value from the argument, a file or stdin", async () => {
      const server = await serve(() => written);
      const file = path.join(scratch, "value");
      writeFileSync(file, "from file");
      const to = ["--endpoint", server.endpoint];
      expect((await cli(["put", "b", "k", "from argument", ...to])).out).to.equal(
        "stored\ncontext: after-write\n",
      );
      await cli(["put", "b", "k", "--file", file, "--content-type", "text/css", ...to]);
      await cli(["put", "b", "k", ...to], { stdin: "from stdin" });
      expect((await cli(["put", "b", "k", ...to], { stdin: "" })).err).to.include("stdin is empty");
      expect(server.requests.map((request) => request.body.toString())).to.deep.equal([
        "from argument",
        "from file",
        "from stdin",
      ]);
      expect(server.requests.map((request) => request.headers["content-type"])).to.deep.equal([
        "text/plain; charset=utf-8",
        "text/css",
        "text/plain; charset=utf-8",
      ]);
    });

    it("exits with 5 if a write may have been applied, and with 1 if it was rejected", async () => {
      const uncertain = await serve(() =>
        errorResponse(503, { code: "quorum_unreachable", maybeApplied: true }),
      );
      const to = (server: ScriptedServer): string[] => [
        "--endpoint",
        server.endpoint,
        "--timeout-ms",
        "50000",
      ];
      const run = await cli(["put", "b", "k", "v", "-o", "json", ...to(uncertain)]);
      expect(run.code).to.equal(5);
      const { error } = JSON.parse(run.err) as { error: Record<string, unknown> };
      expect(error).to.include({ code: "quorum_unreachable", maybeApplied: true, status: 503 });
      const rejecting = await serve(() => errorResponse(400, { code: "invalid_context" }));
      const text = await cli(["put", "b", "k", "v", ...to(rejecting)]);
      expect(text.code).to.equal(1);
      expect(text.err).to.match(/scripted invalid_context[^]*code invalid_context, request [\da-f-]{36}/);
    });
  });

  describe("admin", () => {
    const json = (body: unknown): { status: number; body: string } => ({
      status: 200,
      body: JSON.stringify(body),
    });

    it("locate lists owners before fallback nodes, using the first admin port that responds", async () => {
      const node = (port: number): object => ({
        id: `id-${port}`,
        name: `node-${port}`,
        address: `127.0.0.1:${port}`,
        zone: "",
      });
      const list = { position: "00ff", partition: 7, owners: [node(1), node(2)], fallbacks: [node(3)] };
      const server = await serve(() => json(list));
      const stopped = await ScriptedServer.start(() => written);
      await stopped.stop();
      const run = await cli(["locate", "a/b", "k", "--admin", `${stopped.endpoint},${server.endpoint}`]);
      expect(run.code).to.equal(0);
      expect(run.out).to.match(/Partition: +7\n[^]*node-1 +Owner[^]*node-2 +Owner[^]*node-3 +Fallback/);
      expect(server.requests[0]?.target).to.equal("/admin/v1/preference-list/a%2Fb/k");
    });

    it("reports a missing or malformed secret file before sending any request", async () => {
      const server = await serve(() => json({}));
      const command = [
        "ring",
        "bootstrap",
        "--cluster-id",
        "shop",
        "--admin",
        server.endpoint,
        "--secret-file",
      ];
      const missing = await cli([...command, path.join(scratch, "none")]);
      expect([missing.code, missing.err.includes("--secret-file")]).to.deep.equal([2, true]);
      const bad = path.join(scratch, "bad");
      writeFileSync(bad, "hunter2\n");
      const malformed = await cli([...command, bad]);
      expect(malformed.err).to.include(bad).and.not.include("hunter2");
      expect(server.requests).to.have.length(0);
    });
  });
});
