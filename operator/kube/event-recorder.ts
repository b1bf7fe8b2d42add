import { randomBytes } from "node:crypto";
import type { ClusterEvent } from "../status/cluster-events.ts";
import { type KubeClient, RESOURCES } from "./client.ts";

/** The object that an event is about: a DynamoCluster or a DynamoRestore. */
interface InvolvedObject {
  readonly apiVersion: string;
  readonly kind: string;
  readonly metadata: { readonly namespace: string; readonly name: string; readonly uid: string };
}

const DEDUPLICATION_WINDOW_MS = 600_000;
const MAX_TRACKED_EVENTS = 1_000;
const MAX_NOTE_LENGTH = 1_000;

/**
 * Records Kubernetes events for clusters and restores. An event that cannot be written is
 * logged and dropped.
 */
export class EventRecorder {
  readonly #client: KubeClient;
  readonly #instance: string;
  readonly #onError: (message: string) => void;
  readonly #lastRecordedMs = new Map<string, number>();

  constructor(client: KubeClient, instance: string, onError: (message: string) => void) {
    this.#client = client;
    this.#instance = instance;
    this.#onError = onError;
  }

  /**
   * An identical event is suppressed for ten minutes, unless it has another `occurrence`. That value tells a
   * repeated attempt from the same thing happening again, such as a second restart of a pod.
   */
  record(object: InvolvedObject, event: ClusterEvent, occurrence = ""): void {
    const { namespace, name, uid } = object.metadata;
    const key = `${uid} ${occurrence} ${event.reason} ${event.note}`;
    const monotonicMs = performance.now();
    if (monotonicMs - (this.#lastRecordedMs.get(key) ?? -Infinity) < DEDUPLICATION_WINDOW_MS) return;
    if (this.#lastRecordedMs.size >= MAX_TRACKED_EVENTS) this.#lastRecordedMs.clear();
    this.#lastRecordedMs.set(key, monotonicMs);
    const body = {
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
      note: event.note.slice(0, MAX_NOTE_LENGTH),
      regarding: { apiVersion: object.apiVersion, kind: object.kind, namespace, name, uid },
    };
    void this.#client.create(body).catch((error: unknown) => {
      this.#onError(`failed to record event ${event.reason} for ${namespace}/${name}: ${String(error)}`);
    });
  }
}
