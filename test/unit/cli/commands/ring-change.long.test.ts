import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import type { AdminMember, AdminRing } from "../../../../common/api/admin.ts";
import { adminToken } from "../../../../common/api/credentials.ts";
import type { RingChangeProgress, RingPlan } from "../../../../common/api/ring.ts";
import {
  errorResponse,
  type ScriptedResponse,
  ScriptedServer,
  type RecordedRequest,
} from "../../../support/clients/scripted-server.ts";
import { cli, type CliRun } from "../../../support/clients/run-cli.ts";

const KEY = Buffer.alloc(32, 7);
const IDS = [1, 2, 3, 4, 5].map((n) => `${String(n).repeat(8)}-1111-4111-8111-111111111111`);

const json = (body: unknown, status = 200): ScriptedResponse => ({
  status,
  headers: { "Content-Type": "application/json" },
  body: JSON.stringify(body),
});

function memberAt(index: number): AdminMember {
  return {
    id: IDS[index]!,
    name: `demo-${index}`,
    address: `demo-${index}.demo-nodes.ns.svc:7080`,
    clientAddress: `10.0.0.${index}:8080`,
    zone: "",
    version: "1",
    state: index < 3 ? "active" : "none",
    reachable: true,
    self: index === 0,
    status: "up",
    reason: "responsive",
    downSince: null,
    incarnation: 1,
    reportedState: "serving",
    suspectedBy: [],
  };
}

/**
 * A fake member of a three-node ring that nodes 3 and 4 can join. A change completes after two polls of the
 * ring.
 */
class FakeRingApi {
  readonly requests: RecordedRequest[] = [];
  epoch = 4;
  changeId = "";
  polls = 0;
  members = [0, 1, 2];
  /** The epoch that plans report, if the ring has changed since. */
  plannedEpoch: number | undefined;
  /** The free bytes in node 3's status. If undefined, the status request fails. */
  freeBytes: number | undefined;
  /** Responses to send, once each, to the first requests for a change. */
  readonly queuedResponses: ScriptedResponse[] = [];

  handle(request: RecordedRequest): ScriptedResponse {
    this.requests.push(request);
    const body = request.body.length === 0 ? undefined : (JSON.parse(request.body.toString()) as never);
    switch (request.target) {
      case "/admin/v1/members":
        return json({ members: IDS.map((_, index) => memberAt(index)) });
      case "/admin/v1/status":
        if (this.freeBytes === undefined) break;
        return json({ node: memberAt(3), storage: { volumeFreeBytes: this.freeBytes } });
      case "/admin/v1/ring":
        return json(this.ring());
      case "/admin/v1/ring/plan":
        return json(this.plan(body!));
      case "/admin/v1/ring/changes": {
        const queued = this.queuedResponses.shift();
        if (queued !== undefined) return queued;
        this.changeId = (body! as { changeId: string }).changeId;
        this.epoch++;
        return json({ changeId: this.changeId, generation: 0, epoch: this.epoch, hash: "cd" });
      }
      case "/admin/v1/ring/changes/current":
        return json(this.progress() ?? {});
      case "/admin/v1/ring/changes/cancel":
        this.changeId = "";
        this.epoch++;
        return json({ changeId: "c", generation: 0, epoch: this.epoch, hash: "ef" });
      case "/admin/v1/ring/forget":
        return json({
          generation: 1,
          epoch: 5,
          lostPartitions: 3,
          incompletePartitions: 2,
          canceledChange: null,
        });
    }
    return errorResponse(404, { code: "not_found" });
  }

  ring(): AdminRing {
    if (this.changeId !== "" && ++this.polls > 2) {
      this.changeId = "";
      this.epoch += 2;
      this.members = [0, 1, 2, 3, 4];
    }
    const change = this.changeId === "" ? null : { changeId: this.changeId, type: "join", phase: "transfer" };
    return {
      format: 1,
      clusterId: "c",
      generation: 0,
      epoch: this.epoch,
      hash: "ab",
      parameters: { partitions: 8, replicas: 3, hash: "md5", leafFormat: 1 },
      featureLevel: 1,
      members: this.members.map((index) => ({
        id: IDS[index]!,
        name: `demo-${index}`,
        zone: "",
        state: "active",
      })),
      owners: [0, 1, 2, 0, 1, 2, 0, 1],
      change,
      minAcceptedEpoch: 1,
      departed: [],
      buckets: [],
    };
  }

  progress(): RingChangeProgress | undefined {
    if (this.changeId === "") return undefined;
    return {
      changeId: this.changeId,
      type: "join",
      phase: "transfer",
      epoch: this.epoch,
      node: IDS[3]!,
      joining: [IDS[3]!, IDS[4]!],
      leaving: [],
      moved: this.polls * 4,
      total: 10,
      nodes: [],
      waitingFor: "2 replicas are incomplete",
    };
  }

  plan({
    type,
    joining = [],
    leaving = [],
  }: {
    type: RingPlan["type"];
    joining?: string[];
    leaving?: string[];
  }): RingPlan {
    return {
      generation: 0,
      epoch: this.plannedEpoch ?? this.epoch,
      hash: "ab",
      type,
      joining,
      leaving,
      nodes: IDS.map((id, index) => ({
        id,
        name: `demo-${index}`,
        address: memberAt(index).address,
        zone: "",
        owned: { before: index < 3 ? 3 : 0, after: 2 },
        replicas: { before: index < 3 ? 8 : 0, after: 5 },
        incomingBytes: index < 3 ? 0 : 1_572_864,
      })),
      transfers: Array.from({ length: 10 }, (_, partition) => ({ partition, from: IDS[0]!, to: IDS[3]! })),
      minReplicasMoved: 10,
      ownersMoved: 4,
      minOwnersMoved: 4,
      bytesMoved: 3_145_728,
    };
  }
}

describe("dynamokv ring plan, join, leave, replace, cancel and forget", () => {
  let fake = new FakeRingApi();
  let server: ScriptedServer;
  let scratch = "";

  before(async () => {
    server = await ScriptedServer.start((request) => fake.handle(request));
    scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-ring-"));
    writeFileSync(path.join(scratch, "secret"), `1 ${KEY.toString("base64")}\n`);
  });
  after(async () => {
    await server.stop();
    rmSync(scratch, { recursive: true });
  });
  beforeEach(() => (fake = new FakeRingApi()));

  const ring = (...args: string[]): Promise<CliRun> =>
    cli(["ring", ...args, "--admin", server.endpoint, "--secret-file", path.join(scratch, "secret")]);
  const posted = (target: string): unknown[] =>
    fake.requests
      .filter((request) => request.target === target)
      .map(({ body }) => JSON.parse(body.toString()) as unknown);

  it("each command's help has an example and the global options", async () => {
    for (const command of ["plan", "join", "leave", "replace", "cancel", "forget"]) {
      const { code, out } = await cli(["ring", command, "--help"]);
      expect(code, command).to.equal(0);
      expect(out, command).to.include("Example").and.include("--admin <url,...>").and.include("--output");
    }
  });

  it("plan shows the transfers and their size, and changes nothing", async () => {
    const run = await ring("plan", "join", "10.0.0.3:8080", "demo-4");
    expect([run.code, run.err]).to.deep.equal([0, ""]);
    expect(run.out).to.match(/demo-3 +- +Join +0 -> 2 +0 -> 5 +1\.5 MiB\n/);
    expect(run.out).to.match(/demo-0 +- +- +3 -> 2 +8 -> 5 +-\n/);
    expect(run.out)
      .to.include("Transfers 10 partition replicas")
      .and.include("the minimum possible")
      .and.include("3.0 MiB");
    expect(posted("/admin/v1/ring/plan")).to.deep.equal([{ type: "join", joining: [IDS[3], IDS[4]] }]);
    expect(posted("/admin/v1/ring/changes")).to.deep.equal([]);
    expect(
      fake.requests.find(({ target }) => target === "/admin/v1/ring/plan")!.headers.authorization,
    ).to.equal(`Bearer ${adminToken(KEY)}`);
    const asJson = await ring("plan", "replace", "11111111", "44444444", "--output", "json");
    expect(JSON.parse(asJson.out)).to.deep.include({ type: "replace", leaving: [IDS[0]], joining: [IDS[3]] });
  });

  it("join starts the change at the planned epoch and watches it until it completes", async () => {
    const run = await ring("join", IDS[3]!, IDS[4]!, "--yes");
    expect(run.code, run.err).to.equal(0);
    const [started] = posted("/admin/v1/ring/changes") as { changeId: string }[];
    expect(started).to.deep.include({ type: "join", epoch: 4, joining: [IDS[3], IDS[4]], leaving: [] });
    expect(started!.changeId).to.match(/^join-[0-9a-f]{12}$/);
    expect(run.err).to.match(/transferring replicas: 4 of 10 \(40 %\), 2 replicas are incomplete/);
    expect(run.out)
      .to.include("Transfers 10 partition replicas")
      .and.match(/change join-[0-9a-f]{12} completed at epoch 7\n$/);
  });

  it("plans and starts a change although the first node still has the previous one in progress", async () => {
    const stale = Object.assign(new FakeRingApi(), { epoch: 3, changeId: "earlier", polls: -Infinity });
    const behind = await ScriptedServer.start((request) =>
      request.method === "GET" ? stale.handle(request) : errorResponse(409, { code: "change_in_progress" }),
    );
    try {
      const admins = `${behind.endpoint},${server.endpoint}`;
      const flags = ["--admin", admins, "--secret-file", path.join(scratch, "secret")];
      const run = await cli(["ring", "join", IDS[3]!, IDS[4]!, "--yes", ...flags]);
      expect(run.code, run.err).to.equal(0);
      expect(run.out).to.match(/completed at epoch 7\n$/);
    } finally {
      await behind.stop();
    }
  });

  it("with JSON output, prints only the plan, the change and its status to stdout", async () => {
    const run = await ring("join", IDS[3]!, IDS[4]!, "--yes", "--output", "json");
    const result = JSON.parse(run.out) as { status: string; epoch: number; plan: RingPlan };
    expect([result.status, result.epoch, result.plan.type]).to.deep.equal(["done", 7, "join"]);
    const started = await ring("leave", IDS[1]!, "--yes", "--no-wait", "--output", "json");
    expect(JSON.parse(started.out)).to.include({ status: "started" });
  });

  it("changes nothing without --yes or a terminal", async () => {
    const run = await ring("leave", IDS[2]!);
    expect(run.code).to.equal(2);
    expect(run.err).to.include("nothing was changed").and.include("--yes");
    expect(posted("/admin/v1/ring/changes")).to.deep.equal([]);
  });

  it("does not start a change if a node lacks capacity, unless --force is given", async () => {
    fake.freeBytes = 100 * 2 ** 20;
    const planned = await ring("plan", "join", IDS[3]!, IDS[4]!);
    const shortfall =
      "insufficient capacity: demo-3 would receive about 2 MiB and needs 130 MiB free, but has 100 MiB";
    expect([planned.code, planned.out.includes(shortfall)]).to.deep.equal([0, true]);
    const rejected = await ring("join", IDS[3]!, IDS[4]!, "--yes");
    expect(rejected.code).to.equal(1);
    expect(rejected.err).to.include(shortfall).and.include("nothing was changed").and.include("--force");
    const jsonRun = await ring("join", IDS[3]!, "--yes", "--output", "json");
    expect([jsonRun.code, JSON.parse(jsonRun.out).status]).to.deep.equal([1, "insufficient_capacity"]);
    expect(posted("/admin/v1/ring/changes")).to.deep.equal([]);
    expect((await ring("join", IDS[3]!, IDS[4]!, "--yes", "--force")).code).to.equal(0);
    const asJson = JSON.parse((await ring("plan", "join", IDS[3]!, "--output", "json")).out) as object;
    expect(asJson).to.deep.include({
      capacityShortfalls: [
        { id: IDS[3], incomingBytes: 1_572_864, freeBytes: 100 * 2 ** 20, requiredBytes: 136_105_165 },
      ],
    });
  });

  it("retries with the same ID after a consensus timeout, and detects that a lost attempt succeeded", async () => {
    fake.queuedResponses.push(errorResponse(503, { code: "consensus_timeout", maybeApplied: true }));
    const run = await ring("join", IDS[3]!, IDS[4]!, "--yes", "--no-wait");
    expect(run.code, run.err).to.equal(0);
    const sent = posted("/admin/v1/ring/changes") as { changeId: string }[];
    expect(sent.map(({ changeId }) => changeId)).to.deep.equal([sent[0]!.changeId, sent[0]!.changeId]);

    fake = new FakeRingApi();
    fake.queuedResponses.push(
      errorResponse(503, { code: "consensus_timeout", maybeApplied: true }),
      errorResponse(409, { code: "stale_epoch" }),
    );
    fake.plannedEpoch = fake.epoch;
    fake.epoch += 3;
    fake.members = [0, 1, 2, 3, 4];
    expect((await ring("join", IDS[3]!, IDS[4]!, "--yes", "--no-wait")).code).to.equal(0);
  });

  it("suggests a fix if the change is rejected", async () => {
    fake.queuedResponses.push(errorResponse(409, { code: "change_in_progress" }));
    const run = await ring("join", IDS[3]!, "--yes");
    expect(run.code).to.equal(1);
    expect(run.err).to.include("scripted change_in_progress").and.include("ring cancel");
    const unknown = await ring("join", "10.0.0.9:8080", "--yes");
    expect(unknown.code).to.equal(2);
    expect(unknown.err).to.include("unknown node 10.0.0.9:8080").and.include(IDS[4]);
  });

  it("fails if the change is canceled while it waits", async () => {
    const joined = ring("join", IDS[3]!, IDS[4]!, "--yes");
    while (fake.changeId === "") await new Promise((resolve) => setTimeout(resolve, 5));
    fake.polls = -100;
    const canceled = await ring("cancel");
    expect([canceled.code, canceled.out]).to.deep.equal([
      0,
      `change ${(posted("/admin/v1/ring/changes/cancel")[0] as { changeId: string }).changeId} ` +
        "canceled: previous ring restored at epoch 6\n",
    ]);
    const run = await joined;
    expect([run.code, run.out.includes("was canceled")]).to.deep.equal([1, true]);
  });

  it("cancel works even if the first --admin node does not know of the change", async () => {
    const started = await ring("join", IDS[3]!, IDS[4]!, "--yes", "--no-wait");
    fake.polls = -100;
    const unjoined = await ScriptedServer.start(({ target }) =>
      target.endsWith("/current") ? json({}) : errorResponse(404, { code: "no_ring" }),
    );
    const secret = ["--secret-file", path.join(scratch, "secret")];
    const run = await cli([
      "ring",
      "cancel",
      "--admin",
      `${unjoined.endpoint},${server.endpoint}`,
      ...secret,
    ]);
    await unjoined.stop();
    expect([started.code, run.code, posted("/admin/v1/ring/changes/cancel").length]).to.deep.equal([0, 0, 1]);
  });

  it("cancel fails if no change is in progress", async () => {
    const run = await ring("cancel");
    expect([run.code, posted("/admin/v1/ring/changes/cancel").length]).to.deep.equal([2, 0]);
  });

  it("forget names the loss first, and changes nothing without --yes", async () => {
    const request = { nodes: [IDS[1], IDS[2]], generation: 0, epoch: 4 };
    const unconfirmed = await ring("forget", "demo-1", "demo-2");
    expect(unconfirmed.code).to.equal(2);
    expect(unconfirmed.out).to.include("3 of 8 partitions have no surviving owner").and.include("2 more");
    expect(posted("/admin/v1/ring/forget")).to.deep.equal([{ ...request, dryRun: true }]);
    const done = await ring("forget", "demo-1", "demo-2", "--yes", "--output", "json");
    expect(JSON.parse(done.out)).to.deep.include({ nodes: request.nodes, lostPartitions: 3 });
    expect(posted("/admin/v1/ring/forget").at(-1)).to.deep.equal({ ...request, dryRun: false });
  });

  it("show reports the progress of a change", async () => {
    fake.changeId = "c-1";
    const run = await ring("show");
    expect(run.out).to.include("join c-1 (transfer)").and.include("4 of 10 replicas transferred");
  });
});
