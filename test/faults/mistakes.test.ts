import "./harness/default-timeouts.ts";
import { execFile } from "node:child_process";
import { cpSync, readdirSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect } from "chai";
import { ensureClusterSecret } from "../../cli/secrets.ts";
import type { AdminRing } from "../../common/api/admin.ts";
import type { ClusterHealth, HealthIssue, HealthIssueCode } from "../../common/api/cluster.ts";
import { readBlocks } from "../support/shell-blocks.ts";
import { cli, type CliRun } from "../support/clients/run-cli.ts";
import { errorResponse, ScriptedServer } from "../support/clients/scripted-server.ts";
import { eventually } from "../support/until.ts";
import { Scene } from "./harness/disasters/scene.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { between } from "../support/real/packet-filter.ts";

const KEYS = Array.from({ length: 50 }, (_, i) => `key-${i}`);
/** Only catches a wait that cannot end. */
const WAIT = { timeoutMs: 60_000, pollMs: 250 };

/** An administrator's mistakes are refused, or have the way back that docs/recovery.md describes. */
describe("cluster: an administrator's mistakes", function () {
  this.timeout(240_000);
  let scene: Scene;

  async function start(members: number, spares = 0): Promise<FaultNode[]> {
    scene = new Scene({ members, spares });
    await scene.start();
    return [...scene.cluster.nodes];
  }

  afterEach(async function () {
    const keepFiles = this.currentTest?.state === "failed";
    if (keepFiles) console.log(`The logs are in ${scene.cluster.directory}.`);
    await scene.cluster.remove({ keepFiles });
  });

  it("refuses to forget nodes that respond, and gets their keys back if they are forgotten anyway", async () => {
    const [first, second, third] = (await start(3)) as [FaultNode, FaultNode, FaultNode];
    const { cluster } = scene;
    await cluster.network.cut(between([first.host], [second.host, third.host]), "reject");
    await putAll(second, "?pw=2");

    const forget = "ring forget node-2 node-3 --yes";
    await eventually(
      "node-1 alone advises it",
      async () => (await run("doctor", [first])).out.includes("ring forget"),
      WAIT,
    );
    for (const admins of [
      [first, second, third],
      [third, second, first],
      [first, third],
    ]) {
      const { code, err } = await run(forget, admins);
      expect([code !== 0, err.includes("responded to this command")], err).to.deep.equal([true, true]);
      for (const command of ["doctor", "status --all"])
        expect((await run(command, admins)).out).to.not.include("ring forget");
    }
    // Over TLS, a node with another cluster secret responds like this, and does not say who it is.
    const locked = await ScriptedServer.start(() => errorResponse(401, { code: "unauthorized" }));
    const refusal = await run(`${forget} --admin ${locked.endpoint}`, [first]);
    await locked.stop();
    expect(refusal.err).to.include(locked.endpoint).and.include("node_running");
    expect((await scene.ring()).epoch).to.equal(1);

    await mustRun(forget, [first]);
    await mustRun("ring leave node-2 node-3 --yes", [first]);
    await mustRun("acknowledge-loss --yes", [first]);
    for (const admins of [
      [first, second],
      [second, first],
    ])
      expect((await untilIssue("split_brain", admins)).nodes).to.deep.equal(["node-1", "node-2"]);

    await cluster.network.heal();
    await eventually("node-2 quarantines its data", () => hasQuarantine(second), WAIT);
    expect((await untilIssue("data_quarantined", [first])).action).to.include("get-keys-out-of-a-quarantine");
    expect(await statuses(first)).to.deep.equal([404]);

    symlinkSync(
      fileURLToPath(new URL("../../dynamokv", import.meta.url)),
      path.join(second.directory, "dynamokv"),
    );
    const rescue = readBlocks("docs/recovery.md", "sh").find((block) => block.includes("mkdir rescue"));
    const script = `trap 'kill $! 2>/dev/null || true' EXIT\n${rescue}`;
    await promisify(execFile)("bash", ["-euc", script], { cwd: second.directory, timeout: WAIT.timeoutMs });
    const file = path.join(second.directory, "rescued.jsonl");
    const { out } = await mustRun(`import ${file} --dry-run`, [first]);
    for (const key of KEYS) expect(out).to.include(key);
    await mustRun(`import ${file}`, [first]);
    expect(await statuses(first)).to.deep.equal([200]);
  });

  it("keeps a copy of a volume away from the cluster if it has another secret", async () => {
    const [first, second, third, copy] = (await start(3, 1)) as [FaultNode, FaultNode, FaultNode, FaultNode];
    await putAll(first, "?pw=3");
    await Promise.all([third, copy].map((node) => node.terminate("SIGTERM")));
    rmSync(copy.dataDir, { recursive: true });
    cpSync(third.dataDir, copy.dataDir, { recursive: true });
    const secretFile = path.join(copy.directory, "secret");
    await ensureClusterSecret(secretFile);
    copy.flags = { ...copy.flags, "cluster-secret-file": secretFile };
    // The real node-3 stays down, so that nothing but the secret keeps the copy from taking its place.
    await copy.start();
    const { members } = await scene.cluster.admin<AdminRing>(copy, "ring");
    const others = members.map(({ id }) => id).filter((id) => id !== scene.cluster.idOf(third));
    await mustRun(`ring forget ${others.join(" ")} --yes`, [copy], secretFile);

    const logStart = readFileSync(copy.logFile, "utf8").length;
    await scene.restart([copy.index]);
    const log = (): string => readFileSync(copy.logFile, "utf8").slice(logStart);
    const wasRejectedBy = ({ peer }: FaultNode): boolean =>
      log()
        .split("\n")
        .some((line) => line.includes(peer) && line.includes("secret"));
    await eventually("both real nodes reject the copy", () => [first, second].every(wasRejectedBy), WAIT);
    for (const node of [first, second]) {
      expect(await scene.cluster.admin<AdminRing>(node, "ring")).to.include({ generation: 0 });
      expect(await statuses(node)).to.deep.equal([200]);
    }
  });

  it("warns of the empty partitions before a restore, and keeps the report until a restore is possible", async () => {
    const [first] = (await start(4)) as [FaultNode];
    await putAll(first, "?pw=3");
    await scene.cluster.command(["backup", "create", "--to", scene.backups]);
    await scene.lose(2, 3, 4);
    await scene.untilNoticed();

    const { out } = await mustRun("ring forget node-2 node-3 node-4 --yes", scene.cluster.nodes);
    expect(out.split("\nforgot")[0], "the preview").to.include("keep applications away");
    const { code, err } = await run("acknowledge-loss --yes", [first]);
    expect([code, err.includes("replace or remove the forgotten members first")]).to.deep.equal([2, true]);

    await mustRun("ring leave node-2 node-3 node-4 --yes", [first]);
    expect((await untilIssue("data_lost", [first])).action).to.include("keep applications away");
    expect(await statuses(first)).to.deep.equal([200, 404]);
    // An application that was not kept away is granted a name that was taken, and the restore does not undo that.
    const urls = KEYS.map((key) => `http://${first.client}/v1/kv/carts/${key}`);
    const { url } = (await Promise.all(urls.map((each) => fetch(each)))).find(({ ok }) => !ok)!;
    const claim = await fetch(url, { method: "PUT", headers: { "If-None-Match": "*" }, body: "again" });
    expect(claim.status).to.equal(204);
    await mustRun(`restore --from ${scene.backups} --only-lost`, [first]);
    expect(await (await fetch(url)).text()).to.equal("again");
    expect(await statuses(first)).to.deep.equal([200]);
    await mustRun("acknowledge-loss --yes", [first]);
  });

  it("reports files that are deleted under running nodes, which can still be backed up", async () => {
    const nodes = (await start(3)) as [FaultNode, FaultNode, FaultNode];
    await putAll(nodes[0], "?pw=3");
    rmSync(nodes[0].dataDir, { recursive: true });
    for (const name of readdirSync(nodes[1].dataDir))
      rmSync(path.join(nodes[1].dataDir, name), { force: true });
    rmSync(path.join(nodes[2].dataDir, "data.db"));

    const countReports = async (): Promise<number> =>
      (await issues(nodes)).filter(
        ({ code, message }) => code === "storage_failing" && /do not restart/.test(message),
      ).length;
    await eventually("all three say so", async () => (await countReports()) === 3, WAIT);
    expect((await run("doctor", nodes)).code).to.equal(1);
    await mustRun(`backup create --to ${scene.backups}`, nodes);

    await scene.restart([1, 2, 3], ({ dataDir }) => rmSync(dataDir, { recursive: true, force: true }));
    await eventually(
      "a new ring",
      () => mustRun("ring bootstrap --members node-1,node-2,node-3", nodes),
      WAIT,
    );
    await mustRun(`restore --from ${scene.backups}`, nodes);
    expect(await statuses(nodes[0])).to.deep.equal([200]);
  });

  function run(
    command: string,
    nodes: readonly FaultNode[],
    secretFile = scene.cluster.secretFile,
  ): Promise<CliRun> {
    const urls = (port: "client" | "admin"): string => nodes.map((node) => `http://${node[port]}`).join();
    return cli([
      ...command.split(" "),
      "--endpoint",
      urls("client"),
      "--admin",
      urls("admin"),
      "--secret-file",
      secretFile,
    ]);
  }

  async function mustRun(...args: Parameters<typeof run>): Promise<CliRun> {
    const result = await run(...args);
    expect(result.code, `${args[0]}: ${result.out}${result.err}`).to.equal(0);
    return result;
  }

  async function issues(admins: readonly FaultNode[]): Promise<readonly HealthIssue[]> {
    return (JSON.parse((await run("doctor --output json", admins)).out) as ClusterHealth).issues;
  }

  async function untilIssue(code: HealthIssueCode, admins: readonly FaultNode[]): Promise<HealthIssue> {
    let issue: HealthIssue | undefined;
    await eventually(
      code,
      async () => (issue = (await issues(admins)).find((each) => each.code === code)) !== undefined,
      WAIT,
    );
    return issue!;
  }
});

async function putAll({ client }: FaultNode, query: string): Promise<void> {
  for (const key of KEYS) {
    const response = await fetch(`http://${client}/v1/kv/carts/${key}${query}`, { method: "PUT", body: key });
    expect(response.status, await response.text()).to.equal(204);
  }
}

/** The distinct statuses of the gets of all keys, sorted. */
async function statuses({ client }: FaultNode): Promise<number[]> {
  const responses = await Promise.all(KEYS.map((key) => fetch(`http://${client}/v1/kv/carts/${key}`)));
  return [...new Set(responses.map(({ status }) => status))].toSorted((a, b) => a - b);
}

function hasQuarantine({ dataDir }: FaultNode): boolean {
  return readdirSync(dataDir).some((name) => name.startsWith("quarantine-"));
}
