import { Type } from "typebox";
import { ErrorBody } from "../admin.ts";
import type { RoutingTable } from "../http.ts";
import { type Infer, time } from "../schema.ts";

/**
 * JSON schemas of the client API's responses, which tests check against real ones. The request bodies are in
 * ../operations.ts.
 */
export const ClientError = Type.Object({ error: ErrorBody.properties.error }, { title: "ErrorResponse" });

export const ClusterTime = Type.Object(
  { time: time("The median of the members' clocks.") },
  { title: "ClusterTime" },
);

const Sibling = Type.Object(
  {
    value: Type.Optional(
      Type.String({
        contentEncoding: "base64",
        description: "Base64-encoded. Omitted with `values=false`.",
      }),
    ),
    text: Type.Optional(
      Type.String({
        description:
          "The value as text, if it is valid UTF-8. A response with status 300 includes it only if no value exceeds 1 KiB.",
      }),
    ),
    contentType: Type.String(),
    modified: time("When the value was written."),
    expires: Type.Optional(time("When the value expires. Omitted if it never expires.")),
    renewableUntil: Type.Optional(
      time(
        "The end of the maximum age, up to which a renewal can extend `expires`. Omitted if there is none.",
      ),
    ),
  },
  { title: "Sibling" },
);

const context = Type.Optional(
  Type.String({
    description: "Send this context with a write that is based on this response. A document has none.",
  }),
);

const etag = Type.String({ description: "As in the `ETag` header of a get. Send it as `If-Match`." });

export const Siblings = Type.Object(
  {
    dynamokv: Type.Literal("siblings"),
    message: Type.Optional(
      Type.String({
        description: "Only with status 300: why the key has siblings, and how to resolve them.",
      }),
    ),
    siblings: Type.Array(Sibling, { description: "Empty if the key does not exist." }),
    context,
    etag,
    owners: Type.Object(
      { responded: Type.Integer(), total: Type.Integer() },
      { description: "How many of the key's owners responded." },
    ),
  },
  { title: "Siblings" },
);

const next = Type.Optional(
  Type.String({ description: "Cursor to pass as `after` for the next page. Omitted on the last page." }),
);

const unreadable = Type.Optional(
  Type.Integer({
    description:
      "How many keys or items this page may have left out because no owner has an intact copy. They are not deleted. " +
      "Their names are unknown, so they may lie outside the request, and several pages can count the same one. Omitted if 0.",
  }),
);

export const KeyPage = Type.Object(
  {
    keys: Type.Array(Type.String(), {
      description: "Percent-encoded as in a URL path, and ordered by ring position.",
    }),
    progress: Type.Number({ description: "Fraction of the bucket listed so far, from 0 to 1." }),
    next,
    unreadable,
  },
  { title: "KeyPage" },
);

export const BucketPage = Type.Object(
  {
    buckets: Type.Array(Type.String(), {
      description: "Percent-encoded as in a URL path, and in no particular order.",
    }),
    next,
    unreadable,
  },
  { title: "BucketPage" },
);

const ScanRecord = Type.Object(
  {
    bucket: Type.String(),
    key: Type.String(),
    sort: Type.Optional(Type.String({ description: "The sort key, if the record is an item." })),
    context,
    etag,
    siblings: Type.Array(Sibling),
  },
  { title: "ScanRecord" },
);

export const ScanPage = Type.Object(
  {
    records: Type.Array(ScanRecord),
    next,
    expiredBytes: Type.Optional(
      Type.Integer({
        description:
          "Approximate size of one replica of the expired documents that this page has passed over. Omitted if 0.",
      }),
    ),
    renewable: Type.Optional(
      Type.Integer({
        description:
          "How many keys `written_before_ms` has left out only because they may have been renewed. Omitted if 0.",
      }),
    ),
    unreadable,
  },
  { title: "ScanPage" },
);

export const ChangePage = Type.Object(
  {
    records: Type.Array(ScanRecord, {
      description:
        "The current state of keys and items. One without siblings has been deleted or has expired.",
    }),
    next: Type.String({ description: "Cursor to pass as `after` for the next page, on any node." }),
    more: Type.Boolean({ description: "Whether there is more to read right away." }),
    caughtUp: Type.Boolean({
      description:
        "Whether the pages so far reflect every write that a majority of its owners had acknowledged before this request.",
    }),
    unreadable,
  },
  { title: "ChangePage" },
);

export const RangePage = Type.Object(
  {
    items: Type.Array(
      Type.Object(
        {
          sort: Type.String({ description: "Percent-encoded as in a URL path." }),
          context,
          etag,
          siblings: Type.Array(Sibling),
        },
        { title: "Item" },
      ),
    ),
    next,
    unreadable,
  },
  { title: "RangePage" },
);

export const RangeDeletion = Type.Object(
  {
    deleted: Type.Integer({ description: "The number of items that this request deleted." }),
    next,
    unreadable,
  },
  { title: "RangeDeletion" },
);

/** One type for all results, because generated clients cannot tell the members of a union apart. */
const BatchResult = Type.Object(
  {
    status: Type.Integer({
      format: "int32",
      description:
        "The HTTP status that the equivalent single request would return, but 200 for every successful get.",
    }),
    dynamokv: Type.Optional(Siblings.properties.dynamokv),
    siblings: Type.Optional(
      Type.Array(Sibling, { description: "Of a get. Empty if the key does not exist." }),
    ),
    context,
    etag: Type.Optional(etag),
    owners: Type.Optional(Siblings.properties.owners),
    expires: Type.Optional(time("Of a put or renewal: when the value expires.")),
    error: Type.Optional(
      Type.Object({
        code: Type.String(),
        message: Type.String(),
        maybeApplied: Type.Optional(Type.Boolean()),
      }),
    ),
  },
  { title: "BatchResult" },
);

/** The title is not `BatchResponse`, which Go generators use for the HTTP response of the operation. */
export const BatchResponse = Type.Object({ results: Type.Array(BatchResult) }, { title: "BatchResults" });

export const RoutingTableSchema = Type.Object(
  {
    clusterId: Type.String(),
    epoch: Type.Integer(),
    hash: Type.String(),
    partitions: Type.Integer({
      description:
        "A key's position is md5(LEB128 length of bucket · bucket · key). The top bits select the " +
        "partition, which also holds the key's items.",
    }),
    replicas: Type.Integer(),
    zone: Type.String({ description: "The zone of the responding node. Empty if it has none." }),
    members: Type.Array(
      Type.Object({
        id: Type.String(),
        address: Type.String({ description: "host:port of the client listener. Empty if unknown." }),
        zone: Type.String(),
        reachable: Type.Boolean({ description: "Whether the responding node considers this member up." }),
      }),
    ),
    owners: Type.Array(Type.Array(Type.Integer()), {
      description:
        "For each partition, the indexes into `members` of its owners, preferred coordinator first.",
    }),
  },
  { title: "RoutingTable" },
);

/**
 * A compile-time check that the schema matches RoutingTable, which is declared separately because the client
 * package does not depend on TypeBox.
 */
type IsSameType<A, B> = [A, B] extends [B, A] ? true : never;
export const ROUTING_TABLE_MATCHES_SCHEMA: IsSameType<Infer<typeof RoutingTableSchema>, RoutingTable> = true;
