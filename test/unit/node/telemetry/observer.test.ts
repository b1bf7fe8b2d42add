import { expect } from "chai";
import { Registry } from "prom-client";
import { NodeNames } from "../../../../common/format.ts";
import type { Log, LogLine } from "../../../../common/log.ts";
import type { CoreEvent } from "../../../../node/core/ports/events.ts";
import { nodeLog, TelemetryObserver, withPeerNames } from "../../../../node/telemetry/observer.ts";
import { nodeId } from "../core/reconfig/made-ring.ts";

describe("telemetry of the core's events", () => {
  let registry: Registry;
  let lines: LogLine[];
  let observer: TelemetryObserver;

  beforeEach(() => {
    registry = new Registry();
    lines = [];
    observer = new TelemetryObserver(registry, (line) => lines.push(line));
  });

  function logged(event: CoreEvent): LogLine | undefined {
    observer.event(event);
    return lines.pop();
  }

  it("counts them", async () => {
    observer.event({ kind: "put_finished", outcome: "ok", durationMs: 3 });
    observer.event({ kind: "get_finished", outcome: "ok", siblings: 2, durationMs: 3 });
    observer.event({ kind: "get_finished", outcome: "overloaded", siblings: 0, durationMs: 3 });
    observer.event({ kind: "batch_committed", writes: 7, bytes: 1, durationMs: 3 });
    observer.event({ kind: "read_repair_dropped" });
    observer.event({ kind: "orphaned_hints_sent", peerId: "p", fates: ["delivered", "waiting"], durationMs: 3 });
    observer.event({ kind: "orphaned_hints_pending", peerId: "p", delivered: 1, waitingFor: ["q"] });
    observer.event({ kind: "indexes_rebuilt", database: "hints", rowsDisplaced: 2 });
    observer.event({ kind: "tombstone_gc_round_finished", outcome: "sealed", peerId: "", asked: 5, sealed: 4 });
    observer.event({ kind: "tombstones_purged", dropped: 3, pruned: 1 });
    const proposed = { step: "flip", changeId: "grow-1", epoch: 4 };
    observer.event({ kind: "epoch_proposed", ...proposed });
    const ended = { outcome: "overtaken", ballots: 3, message: "", durationMs: 12 } as const;
    observer.event({ kind: "epoch_proposal_finished", ...proposed, ...ended });
    expect((await registry.metrics()).split("\n")).to.include.members([
      'dynamokv_ring_proposals_total{step="flip",outcome="overtaken"} 1',
      "dynamokv_ring_ballots_total 3",
      'dynamokv_tombstone_gc_rounds_total{outcome="sealed"} 1',
      'dynamokv_tombstone_gc_rows_total{result="dropped"} 3',
      'dynamokv_tombstone_gc_rows_total{result="pruned"} 1',
      'dynamokv_coordinator_requests_total{operation="put",outcome="ok"} 1',
      'dynamokv_coordinator_requests_total{operation="get",outcome="overloaded"} 1',
      'dynamokv_coordinator_request_duration_seconds_count{operation="get"} 2',
      "dynamokv_coordinator_get_siblings_sum 2",
      "dynamokv_coordinator_get_siblings_count 1",
      "dynamokv_storage_batch_writes_sum 7",
      "dynamokv_storage_commit_duration_seconds_sum 0.003",
      'dynamokv_coordinator_read_repairs_total{result="dropped"} 1',
      'dynamokv_storage_index_rebuilds_total{database="hints"} 1',
      'dynamokv_handoff_orphans_total{outcome="waiting"} 1',
      'dynamokv_handoff_rounds_total{outcome="interrupted"} 1',
    ]);
  });

  it("logs one sentence with names and numbers, the event's fields, and what to do", () => {
    expect(logged({ kind: "hint_lost", partition: 7, peerId: "p" })).to.deep.equal({
      level: "error",
      event: "hint_lost",
      message: "removed a corrupt hint for node p; the owners of partition 7 compare their copies now",
      advice: "check the disk; a write is lost only if no other node has it",
      throttleBy: "p",
      partition: 7,
      peerId: "p",
    });
  });

  it("logs nothing of what every request does", () => {
    expect(logged({ kind: "put_finished", outcome: "ok", durationMs: 1 })).to.equal(undefined);
    expect(logged({ kind: "get_finished", outcome: "ok", siblings: 1, durationMs: 1 })).to.equal(undefined);
    expect(logged({ kind: "batch_committed", writes: 1, bytes: 1, durationMs: 1 })).to.equal(undefined);
  });

  it("logs what came of a proposal for the ring, and which node a change waits for", () => {
    const proposed = { step: "begin", changeId: "grow-1", epoch: 4, ballots: 2, durationMs: 12 };
    const ended = { kind: "epoch_proposal_finished", ...proposed } as const;
    expect(logged({ ...ended, outcome: "undecided", message: "2 of 3 voters must answer" })).to.include({
      level: "warn",
      message: "begin of ring change grow-1: 2 of 3 voters must answer",
    });
    expect(logged({ ...ended, outcome: "decided", message: "" })).to.include({
      level: "info",
      message: "epoch 4 is decided: begin of ring change grow-1",
    });
    const far = { changeId: "grow-1", phase: "transfer", moved: 3, total: 9, has: 1, needs: 2 };
    const waited = { kind: "ring_change_waiting", ...far, partition: 7, durationMs: 65_000 } as const;
    expect(logged({ ...waited, peerId: "p" })?.message).to.equal(
      "ring change grow-1 waits for node p: 3 of 9 copies moved",
    );
    expect(logged({ ...waited, phase: "flipped", peerId: "" })?.message).to.equal(
      "ring change grow-1 waits: 1 of 2 owners of partition 7 serve this epoch",
    );
  });

  it("logs which nodes orphaned hints wait for, and why tombstones are kept", () => {
    expect(
      logged({ kind: "orphaned_hints_pending", peerId: "p", delivered: 1, waitingFor: ["q", "r"] })?.message,
    ).to.equal("hints for node p wait for node q, node r");
    expect(
      logged({ kind: "tombstone_gc_round_finished", outcome: "silent", peerId: "p", asked: 0, sealed: 0 }),
    ).to.include({
      event: "tombstone_gc_skipped",
      message: "tombstones are kept for now: node p does not answer",
    });
  });
});

describe("the log of a node", () => {
  const names = new NodeNames([1, 2, 3].map((n) => ({ id: nodeId(n), name: `node-${n}` })));
  let lines: LogLine[];
  let looks: number;
  let log: Log;

  beforeEach(() => {
    lines = [];
    looks = 0;
    log = nodeLog(
      (line) => lines.push(line),
      nodeId(1),
      () => {
        looks += 1;
        return names;
      },
    );
  });

  it("names the node that writes and the one that it is about, and keeps their ids beside the names", () => {
    const own = { node: "node-1", nodeId: nodeId(1) };
    const waits = { level: "warn", event: "orphaned_hints_pending", changeId: nodeId(3) } as const;
    const message = `hints for node ${nodeId(2)} wait for node ${nodeId(4)}`;
    log({ ...waits, message, peerId: nodeId(2), waitingFor: [nodeId(3), nodeId(4)] });
    const sealed = {
      level: "info",
      event: "tombstone_gc_completed",
      message: "forgot 2 deleted keys",
    } as const;
    log({ ...sealed, peerId: "" });
    expect(lines).to.deep.equal([
      {
        ...own,
        ...waits,
        message: `hints for node-2 wait for node ${nodeId(4)}`,
        peer: "node-2",
        peerId: nodeId(2),
        waitingFor: ["node-3", nodeId(4)],
      },
      { ...own, ...sealed },
    ]);
  });

  it("looks for no names where a line is dropped, because it was written lately", () => {
    for (let i = 0; i < 9; i++)
      log({ level: "warn", event: "peer_slow", message: "it is slow", throttleBy: "" });
    expect([lines.length, looks]).to.deep.equal([1, 1]);
  });
});

describe("the label peer of metrics", () => {
  it("has the name of the node; its id stays where the label says id", async () => {
    const id = nodeId(2);
    const text = `a{peer="${id}",id="${id}"} 1\nb{code="x",peer="${id}"} 2\nc{peer="other"} 3\n`;
    const names = new NodeNames([{ id, name: "node-2" }]);
    const metrics = withPeerNames(
      () => Promise.resolve({ contentType: "text/plain", text }),
      () => names,
    );
    expect(await metrics()).to.deep.equal({
      contentType: "text/plain",
      text: `a{peer="node-2",id="${id}"} 1\nb{code="x",peer="node-2"} 2\nc{peer="other"} 3\n`,
    });
  });
});
