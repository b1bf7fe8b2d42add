import { randomBytes } from "node:crypto";
import type { ClusterEvent } from "../status/cluster-events.ts";
import { type KubeClient, RESOURCES } from "./client.ts";

/** The object that an event is about: a DynamoCluster or a DynamoRestore. */
interface Regarded {
  readonly apiVersion: string;
  readonly kind: string;
  readonly metadata: { readonly namespace: string; readonly name: string; readonly uid: string };
}

const REPEAT_AFTER_MS = 600_000;
const MAX_REMEMBERED = 1_000;
const MAX_NOTE = 1_000;

/**
 * Records Kubernetes events for clusters and restores. Identical events are suppressed for ten minutes. An
 * event that cannot be written is logged and dropped.
 */
export class EventRecorder {
  readonly #client: KubeClient;
  readonly #instance: string;
  readonly #onTrouble: (message: string) => void;
  readonly #told = new Map<string, number>();

  constructor(client: KubeClient, instance: string, onTrouble: (message: string) => void) {
    this.#client = client;
    this.#instance = instance;
    this.#onTrouble = onTrouble;
  }

  record(object: Regarded, event: ClusterEvent): void {
    const { namespace, name, uid } = object.metadata;
    const key = `${uid} ${event.reason} ${event.note}`;
    const nowMs = performance.now();
    if (nowMs - (this.#told.get(key) ?? -Infinity) < REPEAT_AFTER_MS) return;
    if (this.#told.size >= MAX_REMEMBERED) this.#told.clear();
    this.#told.set(key, nowMs);
    const written = {
      apiVersion: RESOURCES.events.apiVersion,
      kind: RESOURCES.events.kind,
      metadata: { namespace, name: `${name}.${randomBytes(8).toString("hex")}` },
      eventTime: new Date().toISOString().replace("Z", "000Z"),
      reportingController: "dynamokv.io/operator",
      reportingInstance: this.#instance,
      type: event.type,
      reason: event.reason,
      // The API server requires an action, but the reason already carries that information.
      action: "Reconcile",
      note: event.note.slice(0, MAX_NOTE),
      regarding: { apiVersion: object.apiVersion, kind: object.kind, namespace, name, uid },
    };
    void this.#client.create(written).catch((error: unknown) => {
      this.#onTrouble(`could not record event ${event.reason} of ${namespace}/${name}: ${String(error)}`);
    });
  }
}
