/** JSON schema for the estimated sizes of the buckets. Part of the admin API contract (see admin.ts). */
import { Type } from "typebox";
import type { Infer } from "./schema.ts";

export const AdminSizes = Type.Object(
  {
    buckets: Type.Array(
      Type.Object({
        bucket: Type.String({
          description: "Percent-encoded. Empty for the sum of all buckets beyond the largest 1,000.",
        }),
        keys: Type.Integer({ description: "The keys that a get would return." }),
        items: Type.Integer(),
        bytes: Type.Number({
          description: "The size of one replica, with names, metadata, tombstones and expired records.",
        }),
        sampled: Type.Boolean({ description: "False if the nodes have counted every row." }),
      }),
      { description: "The buckets that have a key or an item, largest first." },
    ),
    missingNodes: Type.Array(Type.String(), {
      description: "The members that did not report. Their part is extrapolated from that of the others.",
    }),
  },
  { title: "AdminSizes" },
);
export type AdminSizes = Infer<typeof AdminSizes>;
