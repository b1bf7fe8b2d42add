import { expect } from "chai";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { HintsLoss, OpenedStore } from "../../../../../node/core/ports/database.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import { HintLosses } from "../../../../../node/core/repair/hint-loss.ts";
import { preferenceLists } from "../../../../../node/core/ring/preference-list.ts";
import { makeMembers, nodeId, makeRing } from "../../../../support/virtual/ring-fixtures.ts";
import { DirectRpc, idleRuntime } from "../../../../support/virtual/rpc-fixtures.ts";
import { storePoint, initialGcEpochs } from "./recovery/store-points.ts";

const settle = (): Promise<void> => new Promise((resolve) => void setImmediate(resolve));

/** Node 0 in a ring of five, with fake peers, data.db and timers. */
class Harness {
  readonly connected = new Set<NodeId>();
  readonly notified: NodeId[] = [];
  readonly events: CoreEvent[] = [];
  readonly losses: HintLosses;
  accepted = 0;
  isDiskFull: boolean;
  localSyncs = 0;
  #timers: (() => void)[] = [];

  constructor(hintsLost: HintsLoss | undefined, { hasRing = true, isDiskFull = false } = {}) {
    this.isDiskFull = isDiskFull;
    const ring = makeRing({ members: makeMembers(5) });
    const lists = preferenceLists(ring);
    const opened: OpenedStore = {
      ...storePoint(1, 1, 1),
      lostStores: [],
      recovering: false,
      hasLocalEvidence: false,
      isNew: false,
      hintsLost,
      gcEpoch: initialGcEpochs,
    };
    this.losses = new HintLosses({
      ...idleRuntime,
      self: nodeId(0),
      ring: {
        current: () => (hasRing ? ring : undefined),
        hash: () => "",
        preferenceList: (partition) => lists[partition]!,
      },
      store: {
        opened: () => opened,
        acceptHintsLoss: () => {
          if (this.isDiskFull)
            return Promise.resolve({ kind: "failed", code: "read_only", message: "disk full" } as const);
          this.accepted += 1;
          return Promise.resolve({ kind: "ok" });
        },
      },
      rpc: new DirectRpc((to) => {
        this.notified.push(to);
        return { status: "ok", response: undefined, requestBytes: 0, responseBytes: 0 };
      }),
      timers: { after: (_, run) => (this.#timers.push(run), () => undefined), soon: (run) => run() },
      observer: { event: (event) => void this.events.push(event) },
      isConnected: (peer) => this.connected.has(peer),
      compareSoon: () => void (this.localSyncs += 1),
    });
    this.losses.start();
  }

  async runTimers(): Promise<void> {
    for (const run of this.#timers.splice(0)) run();
    await settle();
  }
}

describe("HintLosses", () => {
  it("asks each member once to run anti-entropy after hints.db is lost, waiting for those that are down", async () => {
    const harness = new Harness("replaced");
    expect(harness.events).to.deep.equal([{ kind: "hints_database_lost", reason: "replaced" }]);
    for (const n of [1, 2, 3]) harness.connected.add(nodeId(n));
    await harness.runTimers();
    await harness.runTimers();
    expect([harness.notified, harness.localSyncs]).to.deep.equal([[1, 2, 3].map(nodeId), 1]);
    expect([harness.losses.databaseLoss, harness.accepted]).to.deep.equal(["replaced", 0]);
    harness.connected.add(nodeId(4));
    await harness.runTimers();
    expect(harness.notified.at(-1)).to.equal(nodeId(4));
    expect([harness.losses.databaseLoss, harness.accepted]).to.deep.equal([undefined, 1]);
  });

  it("treats a new hints.db on a node without a ring as a first start", () => {
    const harness = new Harness("missing", { hasRing: false });
    expect([harness.accepted, harness.events, harness.losses.databaseLoss]).to.deep.equal([1, [], undefined]);
  });

  it("records a first start as soon as the disk has space, because the next start would otherwise detect a loss", async () => {
    const harness = new Harness("missing", { hasRing: false, isDiskFull: true });
    await settle();
    await harness.runTimers();
    expect(harness.accepted).to.equal(0);
    harness.isDiskFull = false;
    await harness.runTimers();
    await harness.runTimers();
    expect([harness.accepted, harness.events]).to.deep.equal([1, []]);
  });

  it("reports each corrupt hint with its owner, and notifies the partition's owners only once", async () => {
    const harness = new Harness(undefined);
    for (const n of [1, 2, 3, 4]) harness.connected.add(nodeId(n));
    const hint = { position: new Uint8Array(16).fill(9), owner: nodeId(2) };
    for (let i = 0; i < 50; i++) harness.losses.lost(hint);
    expect(harness.events).to.have.length(50);
    expect(harness.events[0]).to.deep.include({ kind: "hint_lost", peerId: nodeId(2) });
    await harness.runTimers();
    await harness.runTimers();
    expect(harness.notified.length + harness.localSyncs).to.equal(3);
    expect(harness.accepted).to.equal(0);
  });
});
