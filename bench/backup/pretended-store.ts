import { randomBytes } from "node:crypto";
import { createReadStream, createWriteStream, readdirSync } from "node:fs";
import http, { type IncomingMessage, type ServerResponse } from "node:http";
import { join } from "node:path";

export interface Pretence {
  readonly bytes: number;
  readonly valueBytes: number;
  /** For the files of the bucket `backups`. */
  readonly directory: string;
}

/** As a node's. */
const PAGE_BYTES_MAX = 1024 * 1024;
const RING = {
  clusterId: "pretended",
  generation: 0,
  epoch: 1,
  parameters: { replicas: 3 },
  members: Array.from({ length: 3 }, () => ({ state: "active" })),
  buckets: [],
};
const FIXED: Readonly<Record<string, object>> = {
  "/admin/v1/ring": RING,
  "/admin/v1/cluster": { ring: { writeQuorum: 2 }, nodes: [] },
  "/v1/ring": { clusterId: RING.clusterId, owners: [], members: [] },
};

/**
 * One server that stands for a large cluster and for S3. A scan shows made-up keys, a get finds nothing, and
 * a put is dropped. An eighth of each value is random.
 */
export function pretendedStore({ bytes, valueBytes, directory }: Pretence): http.Server {
  const siblings = Array.from({ length: 16 }, () => {
    const value = Buffer.concat([randomBytes(Math.ceil(valueBytes / 8))], valueBytes).toString("base64");
    return Buffer.from(`${JSON.stringify([{ value, contentType: "application/octet-stream" }])}}`);
  });
  const page = (query: URLSearchParams): Buffer => {
    const all = Math.ceil(bytes / valueBytes / Number(query.get("segments")));
    const from = Number(query.get("after"));
    const to = Math.min(
      all,
      from + Math.min(Number(query.get("limit")), Math.ceil(PAGE_BYTES_MAX / valueBytes)),
    );
    const pieces = [Buffer.from(`{${to < all ? `"next":"${to}",` : ""}"records":[`)];
    for (let i = from; i < to; i++) {
      const head = `${i > from ? "," : ""}{"bucket":"b","key":"${query.get("segment")}-${i}","siblings":`;
      pieces.push(Buffer.from(head), siblings[i % siblings.length]!);
    }
    return Buffer.concat([...pieces, Buffer.from("]}")]);
  };
  return http.createServer((request, response) => {
    const url = new URL(request.url!, "http://localhost");
    const { pathname } = url;
    if (pathname.startsWith("/backups")) serveBucket(request, response, { url, directory });
    else if (pathname === "/v1/scan") response.end(page(url.searchParams));
    else if (pathname in FIXED) response.end(JSON.stringify(FIXED[pathname]));
    else if (request.method === "PUT")
      request.resume().on("end", () => response.writeHead(204, { "X-Dynamo-Context": "c" }).end());
    else
      response
        .writeHead(404, { "X-Dynamo-Owners": "3/3" })
        .end('{"error":{"code":"key_not_found","message":""}}');
  });
}

function serveBucket(
  request: IncomingMessage,
  response: ServerResponse,
  { url, directory }: { url: URL; directory: string },
): void {
  const file = join(directory, encodeURIComponent(url.pathname.slice("/backups/".length)));
  const prefix = url.searchParams.get("prefix");
  if (request.method === "PUT") request.pipe(createWriteStream(file)).on("close", () => response.end());
  else if (prefix === null) createReadStream(file).pipe(response);
  else {
    const names = readdirSync(directory)
      .map(decodeURIComponent)
      .filter((name) => name.startsWith(prefix));
    response.end(
      `<ListBucketResult>${names.map((name) => `<Contents><Key>${name}</Key></Contents>`).join("")}</ListBucketResult>`,
    );
  }
}
