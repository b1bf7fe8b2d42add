import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { md5Digester } from "../../node/adapters/runtime.ts";
import { type ChangeRequest, planChange, previewChange } from "../../node/core/reconfig/plan.ts";
import { applyStep } from "../../node/core/reconfig/transitions.ts";
import { createFirstRing, parseRing, encodeRing, ringDigest } from "../../node/core/ring/document.ts";
import { computeRoutes } from "../../node/core/ring/preference-list.ts";
import type { Ring } from "../../node/core/ring/ring.ts";
import { nodeIdOf, zoneOf } from "../../test/simulator/scale-cluster.ts";

/**
 * The single-threaded cost of ring operations at a given size. Times are medians in milliseconds on this
 * machine.
 */
export interface RingCosts {
  readonly nodes: number;
  readonly partitions: number;
  /** Computing the claim for the initial ring. */
  readonly claimMs: number;
  readonly planJoinMs: number;
  readonly planLeaveMs: number;
  /** Previewing what a join would move. */
  readonly previewMs: number;
  /** Serializing the canonical bytes and computing their MD5. `parseMs` is the reverse direction. */
  readonly digestMs: number;
  readonly parseMs: number;
  /** Computing the preference lists of all partitions, in a stable ring and during a change. */
  readonly routesMs: number;
  readonly changingRoutesMs: number;
  readonly documentBytes: number;
  /** The in-memory size of the document and its preference lists. */
  readonly heapBytes: number;
  /** The size of the message that starts a gossip round. */
  readonly gossipDigestBytes: number;
}

export function ringCosts(nodes: number, partitions: number): RingCosts {
  const members = Array.from({ length: nodes }, (_, index) => ({ id: nodeIdOf(index), zone: zoneOf(index) }));
  const parameters = { partitions, replicas: 3, hash: "md5", leafFormat: 1 } as const;
  const ringStores = new Map(members.map(({ id }) => [id, STORE]));
  const bootstrap = (): Ring => createFirstRing({ clusterId: "scale", members, parameters }, ringStores);
  const ring = bootstrap();
  const joiner = { id: nodeIdOf(nodes), zone: zoneOf(nodes) };
  const join: ChangeRequest = { type: "join", joining: [joiner], leaving: [] };
  const leave: ChangeRequest = { type: "leave", joining: [], leaving: [nodeIdOf(nodes >>> 1)] };
  const bytes = encodeRing(ring);
  const changing = beginChange(ring, join);
  const plan = planOrThrow(ring, join);
  return {
    nodes,
    partitions,
    claimMs: medianMs(bootstrap),
    planJoinMs: medianMs(() => planOrThrow(ring, join)),
    planLeaveMs: medianMs(() => planOrThrow(ring, leave)),
    previewMs: medianMs(() => previewChange(ring, plan)),
    digestMs: medianMs(() => ringDigest(ring, md5Digester)),
    parseMs: medianMs(() => parseRing(bytes)),
    routesMs: medianMs(() => computeRoutes(ring)),
    changingRoutesMs: medianMs(() => computeRoutes(changing)),
    documentBytes: bytes.length,
    heapBytes: measureHeapBytes(() => {
      const parsed = parseRing(bytes);
      return [parsed, computeRoutes(parsed)];
    }),
    gossipDigestBytes: gossipDigestBytes(ring),
  };
}

/** A realistic incarnation number for a recently started process. */
const INCARNATION = 1_767_225_600_000;

function gossipDigestBytes(ring: Ring): number {
  const { clusterId, generation, epoch, parameters, members } = ring;
  const digest = ringDigest(ring, md5Digester);
  const summary = { clusterId, generation, epoch, parameters, digest };
  const versions = members.map(({ id }) => [id, INCARNATION, 10] as const);
  return JSON.stringify({ ring: summary, versions }).length;
}

function beginChange(ring: Ring, { type, joining, leaving }: ChangeRequest): Ring {
  const { nextOwners } = planOrThrow(ring, { type, joining, leaving });
  const stored = joining.map((node) => ({ ...node, ringStore: STORE }));
  return unwrapRing(
    applyStep(ring, { kind: "begin", changeId: "change", type, joining: stored, leaving, nextOwners }),
  );
}

const STORE = "0123456789abcdef";

function unwrapRing(result: ReturnType<typeof applyStep>): Ring {
  if (result.kind === "failed") throw new Error(result.message);
  return result.ring;
}

function planOrThrow(ring: Ring, request: ChangeRequest) {
  const plan = planChange(ring, request);
  if (plan.kind === "failed") throw new Error(plan.message);
  return plan;
}

const MAX_RUNS = 15;
/** The time budget per function, so that slow ones run fewer times. */
const MEASURED_MS = 300;

/** The first run is discarded because it includes JIT compilation. */
function medianMs(run: () => unknown): number {
  run();
  const times: number[] = [];
  for (let sumMs = 0; times.length < MAX_RUNS && (times.length < 3 || sumMs < MEASURED_MS);) {
    const startedMs = performance.now();
    run();
    const tookMs = performance.now() - startedMs;
    times.push(tookMs);
    sumMs += tookMs;
  }
  return times.sort((a, b) => a - b)[times.length >>> 1]!;
}

setFlagsFromString("--expose-gc");
const collectGarbage = runInNewContext("gc") as () => void;

const INSTANCES = 4;

/** The mean heap size of one result of `make`, over a few instances. */
function measureHeapBytes(make: () => unknown): number {
  const retained: unknown[] = [make()];
  collectGarbage();
  const before = process.memoryUsage().heapUsed;
  for (let i = 0; i < INSTANCES; i++) retained.push(make());
  collectGarbage();
  return Math.max(0, process.memoryUsage().heapUsed - before) / (retained.length - 1);
}
