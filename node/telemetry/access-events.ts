import type { AccessEvent } from "../core/ports/events.ts";
import type { EventTable } from "./event-table.ts";
import { counted } from "./log.ts";

/** What becomes of the access document on this node. The HTTP servers count the requests that it refuses. */
export const accessEvents: EventTable<AccessEvent, undefined> = {
  access_changed: {
    log: ({ version, anonymous, users }) => ({
      level: "info",
      message:
        `version ${version} of the access document counts now: ${counted(users, "user")}, ` +
        `and requests without credentials may ${MAY[anonymous] ?? anonymous}`,
    }),
  },
  access_unusable: {
    log: ({ reason }) => ({
      level: "error",
      message: `this node lets no client in, because its access document is unusable: ${reason}`,
      advice:
        "it takes the document from the other nodes; if none has one, write it again with `dynamokv user`",
    }),
  },
  access_not_stored: {
    log: ({ reason }) => ({
      level: "error",
      message: `this node cannot store the access document. After a restart, an earlier one counts until it meets another node: ${reason}`,
      advice: "check the volume: its space, and whether it is read-only",
      throttleBy: "",
    }),
  },
};

const MAY: Readonly<Record<string, string>> = { none: "do nothing", read: "read", write: "read and write" };
