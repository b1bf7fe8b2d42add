import { type Shape, Type } from "./schema.ts";

const measured = Type.Union([Type.Number(), Type.Null()]);
const series = (description: string) => Type.Array(measured, { description });

/**
 * GET /admin/v1/history: how a node did in the last hour, since its start at most. There is one value for
 * each ten seconds, the oldest first, and all lists have the same length. A value is null if there was
 * nothing to measure.
 */
export const AdminHistory = Type.Object(
  {
    atMs: Type.Array(Type.Number(), {
      description: "When each step ended, in milliseconds since 1970.",
    }),
    requests: series("Key-value requests answered, each second."),
    errors: series("Those of them with a 5xx status."),
    refused: series("Requests refused because of load, each second."),
    p50Ms: series("How long half of the last minute's requests took at most."),
    p99Ms: series("How long 99 % of the last minute's requests took at most."),
    commitP99Ms: series("How long 99 % of the transactions took at most, with their fsync."),
    siblingsP99: series("How many values 99 % of the gets found at most."),
    waiting: series("Writes that this node kept for others."),
    clockOffsetSeconds: series("How far its clock was ahead of the median of the members."),
    certificateDays: series("Days until the certificate ends that it shows to clients."),
    freeBytes: series("Free bytes on its volume."),
  },
  { title: "AdminHistory" },
);
export type AdminHistory = Shape<typeof AdminHistory>;
export type Measured = Shape<typeof measured>;
