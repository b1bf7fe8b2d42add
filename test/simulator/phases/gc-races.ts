import type { RequestOptions } from "../../../node/core/coordinator/types.ts";
import { TOMBSTONE_GC } from "../../../node/core/repair/gc-protocol.ts";
import { decodeEnvelope, decodeRequest, KIND } from "../../../node/core/rpc/messages.ts";
import { rowKeyFor } from "../checkers/durable-records.ts";
import { hasClockJumped } from "../checkers/expiry.ts";
import type { Cluster } from "../cluster.ts";
import { FaultExecutor } from "../faults/fault-executor.ts";
import { TOMBSTONE_GC_GRACE_MS } from "../scenario.ts";
import { bucketAndKey } from "../workload/bucket.ts";
import { encodeValue } from "../workload/written-value.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import { toRowKey } from "../../support/virtual/world/simulated-disk.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { awaitConvergence } from "./converge.ts";
import { reconnect, removeLimits } from "./settle.ts";

/**
 * Scripted races between a GC round and a hint, which aim at the rules of repair/gc-protocol.ts. A value is deleted
 * while its hint is on the way to a fallback node, which then cannot hand it off until the race ends.
 * `TombstoneGcChecker` reports it if the tombstone is purged all the same.
 */

interface Race {
  readonly cluster: Cluster;
  /** The coordinator of the put. */
  readonly sender: SimulatedHost;
  readonly fallback: SimulatedHost;
  /** Lets the hint arrive. */
  readonly deliver: () => void;
  /** Resolves shortly after the first survey of a round that has the tombstone. */
  readonly afterSurvey: () => Promise<void>;
}

const RACES: Record<string, (race: Race) => Promise<void>> = {
  async earlyHint({ deliver, afterSurvey }) {
    deliver();
    await afterSurvey();
  },

  async lateHint({ deliver, afterSurvey }) {
    await afterSurvey();
    deliver();
  },

  async restartedFallback({ cluster, fallback, deliver, afterSurvey }) {
    deliver();
    await afterSurvey();
    new FaultExecutor(cluster).inject({ kind: "kill", node: fallback.id, downMs: 1 });
  },

  /**
   * The hint leaves the sender's queue after the grace period, of which the sender has run for only a quarter. Its process
   * was paused, or its machine was suspended with one or both of its clocks.
   */
  async stalledSender({ cluster, sender, deliver, afterSurvey }) {
    await afterSurvey();
    const durationMs = 0.85 * TOMBSTONE_GC_GRACE_MS;
    const stoppedClocks = cluster.random.fork("stopped clocks").pick(["none", "monotonic", "both"]);
    const stopsWallClock = stoppedClocks === "both";
    if (stoppedClocks === "none")
      new FaultExecutor(cluster).inject({ kind: "pause", node: sender.id, durationMs });
    else cluster.suspend(sender, durationMs, { stopsWallClock });
    await cluster.sleep(1.1 * TOMBSTONE_GC_GRACE_MS);
    deliver();
    if (!stopsWallClock) return;
    // NTP corrects the wall clock only after the round could have ended.
    await cluster.sleep(0.25 * TOMBSTONE_GC_GRACE_MS);
    cluster.clusterTime.jump(sender, durationMs);
  },
};

const KEY = "collected";
const OPTIONS: RequestOptions = { r: 1, w: 1, pr: undefined, pw: undefined, timeoutMs: 2_000 };
const STEP_MS = 1_000;
/** Enough for a round that is under way to end. */
const SURVEY_LIMIT_MS = 2 * TOMBSTONE_GC_GRACE_MS;

export async function checkGcRaces(cluster: Cluster): Promise<void> {
  if (!cluster.hasTombstoneGc || cluster.hosts.some(hasClockJumped)) return;
  const { owners, fallbacks } = cluster.preferenceList(KEY);
  if (owners.length < 2 || fallbacks.length === 0) return;
  await removeLimits(cluster);
  await reconnect(cluster);
  const name = cluster.random.fork("GC race").pick(Object.keys(RACES));
  await cluster.complete(`the race ${name}`, run(cluster, RACES[name]!));
  cluster.network.releaseAll();
  await awaitConvergence(cluster, `after the race ${name}`);
}

async function run(cluster: Cluster, script: (race: Race) => Promise<void>): Promise<void> {
  const { network } = cluster;
  const { owners, fallbacks } = cluster.preferenceList(KEY);
  const [initiator, sender] = owners.map((id) => cluster.host(id)) as [SimulatedHost, SimulatedHost];
  const isRecord = (message: Uint8Array): boolean => message[0] === KIND.replicate;
  network.hold((from, _, message) => fallbacks.includes(from) && isRecord(message));
  let fallback: SimulatedHost | undefined;
  const deliver = network.hold((from, to, message) => {
    if (fallback !== undefined || from !== sender.id || !fallbacks.includes(to) || !isRecord(message))
      return false;
    fallback = cluster.host(to);
    return true;
  });
  // Other fallback nodes get no hint, because theirs would stop the round too.
  const stopped = network.hold((_, to, message) => fallbacks.includes(to) && isRecord(message));

  cluster.keys.add(KEY);
  network.disconnect(sender.id, initiator.id);
  await cluster.sleep(STEP_MS);
  const request = { ...bucketAndKey(KEY), options: OPTIONS, attempt: 1 };
  const value = encodeValue({ id: "collected.put", key: KEY, observedIds: [] }, 0);
  const context = new Uint8Array(0);
  const written = await execute(sender.node!, {
    op: "put",
    ...request,
    requestId: "collected.put",
    context,
    value,
    contentType: "",
  });
  await cluster.sleep(OPTIONS.timeoutMs!);
  for (const id of fallbacks) if (id !== fallback?.id) network.disconnect(sender.id, id);
  await cluster.sleep(STEP_MS);
  network.heal();
  await cluster.sleep(STEP_MS);
  stopped();
  if (written.kind !== "written" || fallback === undefined) return;
  await execute(initiator.node!, {
    op: "delete",
    ...request,
    requestId: "collected.delete",
    context: written.context,
  });

  await script({ cluster, sender, fallback, deliver, afterSurvey: () => awaitSurvey(cluster, initiator) });
  await cluster.sleep(TOMBSTONE_GC_GRACE_MS + 2 * STEP_MS);
}

async function awaitSurvey(cluster: Cluster, initiator: SimulatedHost): Promise<void> {
  let [isChecked, isSurveyed] = [false, false];
  const stopObserving = cluster.network.hold((from, _, message) => {
    if (from !== initiator.id || message[0] !== KIND.tombstone_gc) return false;
    const { request } = decodeRequest(TOMBSTONE_GC, decodeEnvelope(message));
    if (request.kind === "check" && request.since === undefined)
      isChecked ||= request.rows.some(({ position }) => toRowKey(position) === rowKeyFor(KEY));
    if (request.kind === "survey" && isChecked) isSurveyed = true;
    return false;
  });
  const hasSurveyed = (): boolean => isSurveyed;
  for (let ms = 0; ms < SURVEY_LIMIT_MS && !hasSurveyed(); ms += STEP_MS / 4)
    await cluster.sleep(STEP_MS / 4);
  stopObserving();
  if (hasSurveyed()) cluster.marks.hit("hint raced with a GC round");
  await cluster.sleep(STEP_MS);
}
