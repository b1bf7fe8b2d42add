import { Type } from "typebox";
import { ErrorBody } from "../admin.ts";
import type { RoutingTable } from "../http.ts";
import { closed, type Shape } from "../schema.ts";

/**
 * JSON schemas of the client API. They are for documentation only: the data path uses its own, faster code
 * instead of validating against them. Tests check them against real responses.
 */
export const ClientError = Type.Object({ error: ErrorBody.properties.error }, { title: "Error" });

const time = (description: string) => Type.String({ format: "date-time", description });

const Sibling = Type.Object(
  {
    value: Type.Optional(
      Type.String({ contentEncoding: "base64", description: "In base64. Missing in a scan without values." }),
    ),
    text: Type.Optional(
      Type.String({ description: "The value, if it is valid UTF-8 and one shape was asked for." }),
    ),
    contentType: Type.String(),
    modified: time("When it was written."),
    expires: Type.Optional(time("When it expires. Missing if it does not.")),
  },
  { title: "Sibling" },
);

export const Siblings = Type.Object(
  {
    dynamokv: Type.Literal("siblings"),
    siblings: Type.Array(Sibling, { description: "Empty if the key does not exist." }),
    context: Type.String({ description: "Send it with the write that is based on this answer." }),
    owners: Type.Object(
      { answered: Type.Integer(), total: Type.Integer() },
      { description: "How many owners of the key have answered." },
    ),
  },
  { title: "Siblings" },
);

const next = Type.Optional(Type.String({ description: "Send it as `after`. Missing on the last page." }));

export const KeyPage = Type.Object(
  {
    keys: Type.Array(Type.String(), { description: "Written as in a path, in the order of positions." }),
    scanned: Type.Number({ description: "Which part of the store this walk has passed, from 0 to 1." }),
    next,
  },
  { title: "KeyPage" },
);

export const ScanPage = Type.Object(
  {
    records: Type.Array(
      Type.Object(
        {
          bucket: Type.String(),
          key: Type.String(),
          context: Type.String(),
          siblings: Type.Array(Sibling),
        },
        { title: "Record" },
      ),
    ),
    next,
  },
  { title: "ScanPage" },
);

const ofKey = {
  bucket: Type.String({ description: "Written as in a path." }),
  key: Type.String({ description: "Written as in a path." }),
};
const context = Type.Optional(Type.String({ description: "Without it, a put replaces nothing." }));
const ttlSeconds = Type.Optional(Type.Integer({ minimum: 0 }));

export const BatchRequest = Type.Object(
  {
    operations: Type.Array(
      Type.Union([
        Type.Object({ op: Type.Literal("get"), ...ofKey }, { title: "BatchGet", ...closed }),
        Type.Object(
          {
            op: Type.Literal("put"),
            ...ofKey,
            value: Type.String({ contentEncoding: "base64" }),
            contentType: Type.Optional(Type.String()),
            context,
            ttlSeconds,
            maxAgeSeconds: ttlSeconds,
          },
          { title: "BatchPut", ...closed },
        ),
        Type.Object({ op: Type.Literal("delete"), ...ofKey, context }, { title: "BatchDelete", ...closed }),
        Type.Object({ op: Type.Literal("renew"), ...ofKey, ttlSeconds }, { title: "BatchRenew", ...closed }),
      ]),
      { minItems: 1, maxItems: 100, description: "Each key at most once." },
    ),
  },
  { title: "BatchRequest", ...closed },
);

const status = Type.Integer({ description: "As that of the single request." });

export const BatchAnswer = Type.Object(
  {
    results: Type.Array(
      Type.Union([
        Type.Object({ ...Siblings.properties, status }, { title: "BatchRead" }),
        Type.Object(
          {
            status,
            context: Type.Optional(Type.String()),
            expires: Type.Optional(time("When the value expires.")),
            error: Type.Optional(
              Type.Object({
                code: Type.String(),
                message: Type.String(),
                maybeApplied: Type.Optional(Type.Boolean()),
              }),
            ),
          },
          { title: "BatchResult" },
        ),
      ]),
    ),
  },
  { title: "BatchAnswer" },
);

export const RoutingTableSchema = Type.Object(
  {
    clusterId: Type.String(),
    epoch: Type.Integer(),
    hash: Type.String(),
    partitions: Type.Integer({
      description:
        "A key's position is md5(LEB128 length of bucket · bucket · key). Its top bits are the partition.",
    }),
    replicas: Type.Integer(),
    members: Type.Array(
      Type.Object({
        id: Type.String(),
        address: Type.String({ description: "host:port of its client listener. Empty if unknown." }),
        zone: Type.String(),
        reachable: Type.Boolean({ description: "Whether the node that was asked believes it up." }),
      }),
    ),
    owners: Type.Array(Type.Array(Type.Integer()), {
      description:
        "For each partition, the indexes into `members` of its owners, the first coordinator first.",
    }),
  },
  { title: "RoutingTable" },
);

/**
 * A compile-time check that the schema matches RoutingTable, which is declared separately because the client
 * package does not depend on TypeBox.
 */
type Same<A, B> = [A, B] extends [B, A] ? true : never;
export const ROUTING_TABLE_IS_SAME: Same<Shape<typeof RoutingTableSchema>, RoutingTable> = true;
