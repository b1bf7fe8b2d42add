import type { LogLine } from "../../common/log.ts";
import type { CoreEvent } from "../core/ports/events.ts";

/**
 * Defines how each event of one subsystem is counted and logged. A missing event is a compile error.
 *
 * Add a new counter or log line to the file of its subsystem, such as repair.ts. A metric that reflects
 * current state belongs in gauges.ts.
 */
export type EventTable<Event extends CoreEvent, Metrics> = {
  readonly [Kind in Event["kind"]]: {
    readonly count?: (metrics: Metrics, event: Extract<Event, { readonly kind: Kind }>) => void;
    /** Returns undefined if the event should not be logged. All fields of the event are added to the line. */
    readonly log?: (event: Extract<Event, { readonly kind: Kind }>) => EventLine | undefined;
  };
};

export type EventLine = Pick<LogLine, "level" | "message" | "action" | "throttleBy"> & {
  /** Defaults to the event's kind. */
  readonly event?: string;
};
