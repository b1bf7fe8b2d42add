import type { Registry } from "prom-client";
import type { NodeNames } from "../../common/format.ts";
import { type Log, type LogLine, LogThrottle } from "../../common/log.ts";
import type { MetricsPage } from "../../common/metrics.ts";
import { invariant } from "../core/errors.ts";
import type { CoreEvent, EventsBySubject, Observer } from "../core/ports/events.ts";
import { membershipEvents, membershipMetrics, ringEvents, ringMetrics } from "./cluster.ts";
import type { EventLine, EventTable } from "./event-table.ts";
import {
  antiEntropyEvents,
  antiEntropyMetrics,
  handoffEvents,
  handoffMetrics,
  tombstoneGcEvents,
  tombstoneGcMetrics,
  transferEvents,
  transferMetrics,
} from "./repair.ts";
import { accessEvents, requestEvents, requestMetrics } from "./requests.ts";
import { storageEvents, storageMetrics } from "./storage.ts";

/** Counts an event and returns its log line, if it has one. */
type EventHandler = (event: CoreEvent) => EventLine | undefined;

/**
 * Turns the core's events into metrics, and logs those that matter to an administrator. Events that occur on
 * every request are only counted.
 */
export class TelemetryObserver implements Observer {
  readonly #handlers: ReadonlyMap<string, EventHandler>;
  readonly #log: Log;

  constructor(registry: Registry, log: Log) {
    const subsystems: Readonly<
      Record<keyof EventsBySubject, readonly (readonly [kind: string, EventHandler])[]>
    > = {
      requests: createHandlers(requestEvents, requestMetrics(registry)),
      handoff: createHandlers(handoffEvents, handoffMetrics(registry)),
      antiEntropy: createHandlers(antiEntropyEvents, antiEntropyMetrics(registry)),
      transfer: createHandlers(transferEvents, transferMetrics(registry)),
      tombstoneGc: createHandlers(tombstoneGcEvents, tombstoneGcMetrics(registry)),
      ring: createHandlers(ringEvents, ringMetrics(registry)),
      membership: createHandlers(membershipEvents, membershipMetrics(registry)),
      storage: createHandlers(storageEvents, storageMetrics(registry)),
      acl: createHandlers(accessEvents, undefined),
    };
    const handlers = Object.values(subsystems).flat();
    this.#handlers = new Map(handlers);
    invariant(
      this.#handlers.size === handlers.length,
      "each event kind must belong to exactly one subsystem",
    );
    this.#log = log;
  }

  event(event: CoreEvent): void {
    const line = this.#handlers.get(event.kind)!(event);
    if (line === undefined) return;
    const { kind, ...fields } = event;
    this.#log({ event: kind, ...fields, ...line });
  }
}

function createHandlers<Event extends CoreEvent, Metrics>(
  table: EventTable<Event, Metrics>,
  metrics: Metrics,
): readonly (readonly [kind: string, EventHandler])[] {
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
export function createNodeLog(log: Log, self: string, names: () => NodeNames): Log {
  // Resolving names iterates over all known nodes, so throttle first.
  const throttle = new LogThrottle();
  return (line) => {
    if (throttle.shouldDrop(line)) return;
    const { peerId, throttleBy: _, ...fields } = line;
    const nodeNames = names();
    const peerFields =
      typeof peerId === "string" && peerId !== "" ? { peer: nodeNames.of(peerId), peerId } : {};
    const entries = Object.entries(fields).map(([name, value]) => [name, withNames(name, value, nodeNames)]);
    const namedFields = Object.fromEntries(entries) as unknown as LogLine;
    log({ node: nodeNames.of(self), nodeId: self, ...peerFields, ...namedFields });
  };
}

function withNames(name: string, value: unknown, nodeNames: NodeNames): unknown {
  if (Array.isArray(value)) return value.map((item) => withNames(name, item, nodeNames));
  return typeof value === "string" && !name.endsWith("Id") ? nodeNames.replaceIds(value) : value;
}

/**
 * Replaces node IDs with names in the `peer` and `owner` labels. Events are counted by ID, which is cheaper and stays
 * correct if a name changes. dynamokv_peer_info maps names to IDs.
 */
export function withPeerNames(
  metrics: () => Promise<MetricsPage>,
  names: () => NodeNames,
): () => Promise<MetricsPage> {
  return async () => {
    const { contentType, text } = await metrics();
    const nodeNames = names();
    return {
      contentType,
      text: text.replace(NODE_ID_IN_LABEL, (id) => nodeNames.of(id)),
    };
  };
}

const NODE_ID_IN_LABEL = /(?<=[{,](?:peer|owner)=")[0-9a-f-]{36}(?=")/g;
