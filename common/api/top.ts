/** JSON schemas for the busiest keys, buckets and users. Part of the admin API contract (see admin.ts). */
import { Type } from "typebox";
import type { Infer } from "./schema.ts";

const rates = {
  reads: Type.Number({ description: "Requests per second, including those that failed." }),
  writes: Type.Number({ description: "Requests per second, including those that failed." }),
  bytes: Type.Number({ description: "Bytes of values per second, sent and returned." }),
  failures: Type.Number({ description: "Requests per second that got a 503, or its equivalent in Redis." }),
};

const bucket = Type.String({ description: "Percent-encoded." });

export const AdminTop = Type.Object(
  {
    seconds: Type.Integer({ description: "How long the nodes have counted." }),
    total: Type.Object(rates),
    keys: Type.Array(
      Type.Object({
        bucket,
        key: Type.Optional(
          Type.String({ description: "Percent-encoded. Absent unless the caller may read the bucket." }),
        ),
        position: Type.String({ description: "The hash by which log lines name the key." }),
        owners: Type.Array(Type.String(), { description: "Node names." }),
        ...rates,
      }),
      { description: "Busiest first, like the other lists. An item counts for its key." },
    ),
    buckets: Type.Array(Type.Object({ bucket, ...rates })),
    users: Type.Array(
      Type.Object({ user: Type.String({ description: "Empty for anonymous clients." }), ...rates }),
    ),
    missingNodes: Type.Array(Type.String(), {
      description: "The members that did not report. The requests that they received are not included.",
    }),
  },
  { title: "AdminTop" },
);
export type AdminTop = Infer<typeof AdminTop>;
export type Rates = AdminTop["total"];
