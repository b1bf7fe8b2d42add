import { expect } from "chai";
import { Registry } from "prom-client";
import { NodeNames } from "../../../../common/format.ts";
import type { Log, LogLine } from "../../../../common/log.ts";
import type { CoreEvent } from "../../../../node/core/ports/events.ts";
import { createNodeLog, TelemetryObserver, withPeerNames } from "../../../../node/telemetry/observer.ts";
import { nodeId } from "../../../support/virtual/ring-fixtures.ts";

describe("TelemetryObserver", () => {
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

  it("counts events", async () => {
    observer.event({ kind: "put_finished", result: "ok", durationMs: 3 });
    observer.event({ kind: "get_finished", result: "ok", siblings: 2, durationMs: 3 });
    observer.event({ kind: "get_finished", result: "overloaded", siblings: 0, durationMs: 3 });
    observer.event({ kind: "batch_committed", writes: 7, bytes: 1, durationMs: 3 });
    observer.event({ kind: "read_repair_dropped" });
    observer.event({
      kind: "orphaned_hints_sent",
      peerId: "p",
      results: ["delivered", "waiting"],
      durationMs: 3,
    });
    observer.event({ kind: "orphaned_hints_pending", peerId: "p", delivered: 1, waitingFor: ["q"] });
    observer.event({ kind: "indexes_rebuilt", database: "hints", rowsDisplaced: 2 });
    observer.event({
      kind: "tombstone_gc_round_finished",
      result: "completed",
      peerId: "",
      candidates: 5,
      collected: 4,
    });
    observer.event({ kind: "tombstones_purged", dropped: 3, pruned: 1 });
    const proposed = { step: "cutover", changeId: "grow-1", epoch: 4 };
    observer.event({ kind: "epoch_proposed", ...proposed });
    const finished = { result: "concurrent_change", ballots: 3, message: "", durationMs: 12 } as const;
    observer.event({ kind: "epoch_proposal_finished", ...proposed, ...finished });
    expect((await registry.metrics()).split("\n")).to.include.members([
      'dynamokv_ring_proposals_total{step="cutover",result="concurrent_change"} 1',
      "dynamokv_ring_ballots_total 3",
      'dynamokv_tombstone_gc_rounds_total{result="completed"} 1',
      'dynamokv_tombstone_gc_rows_total{result="purged"} 3',
      'dynamokv_tombstone_gc_rows_total{result="pruned"} 1',
      'dynamokv_coordinator_requests_total{operation="put",result="ok"} 1',
      'dynamokv_coordinator_requests_total{operation="get",result="overloaded"} 1',
      'dynamokv_coordinator_request_duration_seconds_count{operation="get"} 2',
      "dynamokv_coordinator_get_siblings_sum 2",
      "dynamokv_coordinator_get_siblings_count 1",
      "dynamokv_storage_batch_writes_sum 7",
      "dynamokv_storage_commit_duration_seconds_sum 0.003",
      'dynamokv_coordinator_read_repairs_total{result="dropped"} 1',
      'dynamokv_storage_index_rebuilds_total{database="hints"} 1',
      'dynamokv_handoff_orphans_total{result="waiting"} 1',
      'dynamokv_handoff_rounds_total{result="interrupted"} 1',
    ]);
  });

  it("logs a message, the event's fields and the recommended action", () => {
    expect(logged({ kind: "hint_lost", partition: 7, peerId: "p" })).to.deep.equal({
      level: "error",
      event: "hint_lost",
      message: "deleted a corrupt hint for node p; the owners of partition 7 will now run anti-entropy",
      action: "check the disk; a write is lost only if no other node has it",
      throttleBy: "p",
      partition: 7,
      peerId: "p",
    });
  });

  it("does not log per-request events", () => {
    expect(logged({ kind: "put_finished", result: "ok", durationMs: 1 })).to.equal(undefined);
    expect(logged({ kind: "get_finished", result: "ok", siblings: 1, durationMs: 1 })).to.equal(undefined);
    expect(logged({ kind: "batch_committed", writes: 1, bytes: 1, durationMs: 1 })).to.equal(undefined);
  });

  it("logs the result of a ring proposal, and what a ring change is waiting for", () => {
    const proposed = { step: "begin", changeId: "grow-1", epoch: 4, ballots: 2, durationMs: 12 };
    const finished = { kind: "epoch_proposal_finished", ...proposed } as const;
    expect(
      logged({ ...finished, result: "consensus_timeout", message: "2 of 3 voters must respond" }),
    ).to.include({
      level: "warn",
      message: "begin of ring change grow-1: 2 of 3 voters must respond",
    });
    expect(logged({ ...finished, result: "decided", message: "" })).to.include({
      level: "info",
      message: "epoch 4 decided: begin of ring change grow-1",
    });
    const progress = { changeId: "grow-1", phase: "transfer", moved: 3, total: 9, actual: 1, required: 2 };
    const waitingEvent = {
      kind: "ring_change_waiting",
      ...progress,
      partition: 7,
      durationMs: 65_000,
    } as const;
    expect(logged({ ...waitingEvent, peerId: "p" })?.message).to.equal(
      "ring change grow-1 is waiting for node p: 3 of 9 partition replicas transferred",
    );
    expect(logged({ ...waitingEvent, phase: "cutover", peerId: "" })?.message).to.equal(
      "ring change grow-1 is waiting: 1 of 2 required owners of partition 7 have installed this epoch",
    );
  });

  it("logs which nodes orphaned hints are waiting for, and why tombstone GC was skipped", () => {
    expect(
      logged({ kind: "orphaned_hints_pending", peerId: "p", delivered: 1, waitingFor: ["q", "r"] })?.message,
    ).to.equal("hints for node p are waiting for node q, node r");
    expect(
      logged({
        kind: "tombstone_gc_round_finished",
        result: "timeout",
        peerId: "p",
        candidates: 0,
        collected: 0,
      }),
    ).to.include({
      event: "tombstone_gc_skipped",
      message: "skipped tombstone GC: node p did not respond",
    });
  });
});

describe("the node log", () => {
  const names = new NodeNames([1, 2, 3].map((n) => ({ id: nodeId(n), name: `node-${n}` })));
  let lines: LogLine[];
  let lookups: number;
  let log: Log;

  beforeEach(() => {
    lines = [];
    lookups = 0;
    log = createNodeLog(
      (line) => lines.push(line),
      nodeId(1),
      () => {
        lookups += 1;
        return names;
      },
    );
  });

  it("adds the names and IDs of the node and the peer, and replaces IDs in text", () => {
    const own = { node: "node-1", nodeId: nodeId(1) };
    const pendingLine = { level: "warn", event: "orphaned_hints_pending", changeId: nodeId(3) } as const;
    const message = `hints for node ${nodeId(2)} wait for node ${nodeId(4)}`;
    log({ ...pendingLine, message, peerId: nodeId(2), waitingFor: [nodeId(3), nodeId(4)] });
    const gcLine = {
      level: "info",
      event: "tombstone_gc_completed",
      message: "purged 2 tombstones",
    } as const;
    log({ ...gcLine, peerId: "" });
    expect(lines).to.deep.equal([
      {
        ...own,
        ...pendingLine,
        message: `hints for node-2 wait for node ${nodeId(4)}`,
        peer: "node-2",
        peerId: nodeId(2),
        waitingFor: ["node-3", nodeId(4)],
      },
      { ...own, ...gcLine },
    ]);
  });

  it("does not resolve names for a throttled line", () => {
    for (let i = 0; i < 9; i++)
      log({ level: "warn", event: "peer_slow", message: "it is slow", throttleBy: "" });
    expect([lines.length, lookups]).to.deep.equal([1, 1]);
  });
});

describe("the peer label of metrics", () => {
  it("shows the node name, while the id label keeps the ID", async () => {
    const id = nodeId(2);
    const text = `a{peer="${id}",id="${id}"} 1\nb{code="x",owner="${id}"} 2\nc{peer="other"} 3\n`;
    const names = new NodeNames([{ id, name: "node-2" }]);
    const metrics = withPeerNames(
      () => Promise.resolve({ contentType: "text/plain", text }),
      () => names,
    );
    expect(await metrics()).to.deep.equal({
      contentType: "text/plain",
      text: `a{peer="node-2",id="${id}"} 1\nb{code="x",owner="node-2"} 2\nc{peer="other"} 3\n`,
    });
  });
});
