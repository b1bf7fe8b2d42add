import type { Registry } from "prom-client";
import type { NodeNames } from "../../common/format.ts";
import { type Log, type LogLine, Throttle } from "../../common/log.ts";
import type { MetricsPage } from "../../common/metrics.ts";
import { invariant } from "../core/errors.ts";
import type { CoreEvent, EventsOf, Observer } from "../core/ports/events.ts";
import { membershipEvents, membershipMetrics, ringEvents, ringMetrics } from "./cluster.ts";
import type { EventLine, EventTable } from "./event-table.ts";
import {
  antiEntropyEvents,
  antiEntropyMetrics,
  handoffEvents,
  handoffMetrics,
  sealEvents,
  sealMetrics,
  transferEvents,
  transferMetrics,
} from "./repair.ts";
import { accessEvents, requestEvents, requestMetrics } from "./requests.ts";
import { storageEvents, storageMetrics } from "./storage.ts";

/** Counts an event and returns its log line, if it has one. */
type Report = (event: CoreEvent) => EventLine | undefined;

/**
 * Turns the core's events into metrics, and logs those that matter to an administrator. Events that occur on
 * every request are only counted.
 */
export class TelemetryObserver implements Observer {
  readonly #reports: ReadonlyMap<string, Report>;
  readonly #log: Log;

  constructor(registry: Registry, log: Log) {
    const subjects: Readonly<Record<keyof EventsOf, readonly (readonly [kind: string, Report])[]>> = {
      requests: reportsOf(requestEvents, requestMetrics(registry)),
      handoff: reportsOf(handoffEvents, handoffMetrics(registry)),
      antiEntropy: reportsOf(antiEntropyEvents, antiEntropyMetrics(registry)),
      transfer: reportsOf(transferEvents, transferMetrics(registry)),
      seals: reportsOf(sealEvents, sealMetrics(registry)),
      ring: reportsOf(ringEvents, ringMetrics(registry)),
      membership: reportsOf(membershipEvents, membershipMetrics(registry)),
      storage: reportsOf(storageEvents, storageMetrics(registry)),
      access: reportsOf(accessEvents, undefined),
    };
    const reports = Object.values(subjects).flat();
    this.#reports = new Map(reports);
    invariant(this.#reports.size === reports.length, "an event belongs to one subject");
    this.#log = log;
  }

  event(event: CoreEvent): void {
    const line = this.#reports.get(event.kind)!(event);
    if (line === undefined) return;
    const { kind, ...fields } = event;
    this.#log({ event: kind, ...fields, ...line });
  }
}

function reportsOf<Event extends CoreEvent, Metrics>(
  table: EventTable<Event, Metrics>,
  metrics: Metrics,
): readonly (readonly [kind: string, Report])[] {
  // TypeScript cannot infer that each entry handles the events of its own kind.
  const rows = Object.entries(table) as [string, EventTable<Event, Metrics>[Event["kind"]]][];
  return rows.map(([kind, { count, log }]) => [
    kind,
    (event) => {
      count?.(metrics, event as never);
      return log?.(event as never);
    },
  ]);
}

/**
 * Wraps a log for one node. Every line gets this node's name and ID in `node` and `nodeId`, and those of the
 * peer that it concerns in `peer` and `peerId`. IDs in text and lists are replaced with names, so the rest of
 * the node can log IDs without knowing any names.
 */
export function nodeLog(log: Log, self: string, names: () => NodeNames): Log {
  // Resolving names iterates over all known nodes, so throttle first.
  const throttle = new Throttle();
  return (line) => {
    if (throttle.drops(line)) return;
    const { peerId, throttleBy: _, ...fields } = line;
    const known = names();
    const about = typeof peerId === "string" && peerId !== "" ? { peer: known.of(peerId), peerId } : {};
    const named = Object.entries(fields).map(([name, value]) => [name, withNames(name, value, known)]);
    const shown = Object.fromEntries(named) as unknown as LogLine;
    log({ node: known.of(self), nodeId: self, ...about, ...shown });
  };
}

function withNames(name: string, value: unknown, known: NodeNames): unknown {
  if (Array.isArray(value)) return value.map((item) => withNames(name, item, known));
  return typeof value === "string" && !name.endsWith("Id") ? known.inText(value) : value;
}

/**
 * Replaces node IDs with names in the `peer` label. Events are counted by ID, which is cheaper and stays
 * correct if a name changes. dynamokv_peer_info maps names to IDs.
 */
export function withPeerNames(
  metrics: () => Promise<MetricsPage>,
  names: () => NodeNames,
): () => Promise<MetricsPage> {
  return async () => {
    const { contentType, text } = await metrics();
    const known = names();
    return { contentType, text: text.replace(PEER, (_label, id: string) => `peer="${known.of(id)}"`) };
  };
}

const PEER = /(?<=[{,])peer="([0-9a-f-]{36})"/g;
