import type { LogLine } from "../../common/log.ts";
import type { CoreEvent } from "../core/ports/events.ts";

/**
 * How the events of one subject are counted and logged. The compiler finds a missing event.
 *
 * A new metric or log line goes into the file of its subject, such as repair.ts. A metric that shows
 * a current state goes into gauges.ts.
 */
export type EventTable<Event extends CoreEvent, Metrics> = {
  readonly [Kind in Event["kind"]]: {
    readonly count?: (metrics: Metrics, event: Extract<Event, { readonly kind: Kind }>) => void;
    /** Undefined if this event is not worth a line. The line also gets all fields of the event. */
    readonly log?: (event: Extract<Event, { readonly kind: Kind }>) => EventLine | undefined;
  };
};

export type EventLine = Pick<LogLine, "level" | "message" | "advice" | "throttleBy"> & {
  /** By default, the kind of the event. */
  readonly event?: string;
};
