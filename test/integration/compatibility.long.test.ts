import { createHash } from "node:crypto";
import { once } from "node:events";
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { adminTokenFrom, clusterPasswordFrom } from "../../cli/secrets.ts";
import { AdminClient } from "../../client/admin.ts";
import { DynamoClient, type DynamoError, type Entry } from "../../client/client.ts";
import { keyOf } from "../../client/options.ts";
import type { BucketSettings } from "../../common/api/admin.ts";
import { CLUSTER_USER } from "../../common/api/credentials.ts";
import { FileRingStore } from "../../node/adapters/files.ts";
import {
  decodeBody,
  decodeEnvelope,
  decodeRequest,
  encodeRequest,
  encodeResponse,
} from "../../node/core/rpc/messages.ts";
import { FIXTURES } from "../support/formats/fixture.ts";
import { type RecordedCall, servedEndpoints, toBase64 } from "../support/virtual/peer-messages.ts";
import { RecordedCluster } from "../support/real/recorded-cluster.ts";
import { SingleNode } from "../support/real/single-node.ts";
import { eventually } from "../support/until.ts";

/**
 * This fixture is older than those of stored-formats.test.ts, and has a layout of its own: two nodes with one replica per
 * key, of which the first holds hints for the second, a backup, and calls between nodes.
 */
const directory = path.join(FIXTURES, "releases/0.9.0");
const TIMEOUT_MS = 30_000;

function readFixture(name: string): unknown {
  return JSON.parse(readFileSync(path.join(directory, name), "utf8"));
}

interface Contents {
  /** ISO 8601. */
  readonly recordedAt: string;
  /** May write the bucket "plain", and nothing else. */
  readonly credentials: { readonly user: string; readonly password: string };
  readonly buckets: readonly BucketSettings[];
  /** What `describeEntry` returns a year after `recordedAt`, including keys without a value. */
  readonly entries: readonly RecordedEntry[];
}

interface RecordedEntry {
  readonly bucket: string;
  readonly key: string;
  readonly sort?: string;
  readonly values: readonly { value: string; contentType: string; expires?: string }[];
}

const YEAR_SECONDS = 365 * 86_400;

/** Names must be text. Values are decoded as Latin-1, which preserves any bytes. */
function describeEntry({ bucket, key, sort, siblings }: Entry): RecordedEntry {
  const values = siblings.map(({ bytes, contentType, expires }) => ({
    value: Buffer.from(bytes).toString("latin1"),
    contentType,
    ...(expires && { expires: expires.toISOString() }),
  }));
  return {
    bucket: String(bucket),
    key: String(key),
    ...(sort !== undefined && { sort: String(sort) }),
    values: values.sort((a, b) => (a.value < b.value ? -1 : 1)),
  };
}

/** Sends the retry of a put that the fixtures contain, and whose value has been replaced there. */
async function retryPut(client: DynamoClient): Promise<void> {
  await client.put("plain", "retried", "a retry", { requestId: "retried", attempt: 2 });
}

/** See docs/operations.md#compatibility. */
describe("compatibility: the fixtures of 0.9.0", () => {
  const secretFile = path.join(directory, "cluster-secret");
  const { recordedAt, credentials, buckets, entries } = readFixture("contents.json") as Contents;
  // The nodes' clocks are set, so that the result does not depend on the age of the fixtures.
  const nowMs = Date.parse(recordedAt) + YEAR_SECONDS * 1_000;
  let cluster: RecordedCluster | undefined;
  const clients: { close(): void }[] = [];
  afterEach(async () => {
    for (const client of clients.splice(0)) client.close();
    await cluster?.remove();
    cluster = undefined;
  });

  function connect(user: { user?: string; password?: string } = {}): DynamoClient {
    const endpoints = [`127.0.0.1:${cluster!.nodes[0]!.clientPort}`];
    const client = new DynamoClient({ endpoints, routing: false, timeoutMs: TIMEOUT_MS, ...user });
    clients.push(client);
    return client;
  }

  async function expectContents(): Promise<void> {
    const client = connect({ user: CLUSTER_USER, password: clusterPasswordFrom(secretFile) });
    for (const entry of entries) {
      expect(describeEntry(await client.get(entry.bucket, keyOf(entry)))).to.deep.equal(entry);
    }
    const items = [];
    for await (const item of client.items("mail", "inbox").range()) items.push(describeEntry(item));
    expect(items).to.deep.equal(
      entries.filter(({ bucket, values }) => bucket === "mail" && values.length > 0),
    );
    expect(await client.document("carts.doc", "cart").increment("total")).to.include({ total: 4 });

    const token = await adminTokenFrom(secretFile);
    const admin = new AdminClient({ endpoint: cluster!.nodes[0]!.admin, token, timeoutMs: TIMEOUT_MS });
    clients.push(admin);
    expect((await admin.ring()).buckets).to.deep.equal(buckets);
    await eventually(async () => expect((await admin.quotas()).buckets[0]).to.include({ usedRatio: 1 }));

    const user = connect(credentials);
    await user.put(await user.get("plain", "concurrent"), "merged");
    expect((await user.get("plain", "concurrent")).text()).to.equal("merged");
    const statusOf = (call: Promise<unknown>) => call.catch((error: DynamoError) => error.status);
    expect(await statusOf(user.get("limited", "only"))).to.equal(403);
    expect(await statusOf(connect().get("plain", "text"))).to.equal(401);
  }

  it("serves its data directories, and delivers their hints", async () => {
    cluster = new RecordedCluster({
      nodes: 2,
      secretFile,
      nowMs,
      settings: { "read-quorum": "1", "write-quorum": "1" },
    });
    for (const [i, { dataDir }] of cluster.nodes.entries())
      cpSync(path.join(directory, `node-${i + 1}`), dataDir, { recursive: true });
    await cluster.start();
    await cluster.settle();
    await retryPut(connect(credentials));
    await expectContents();
    const files = cluster.nodes.flatMap(({ dataDir }) => readdirSync(dataDir));
    expect(files.filter((name) => name.startsWith("quarantine-"))).to.deep.equal([]);
  });

  it("restores its backup", async () => {
    cluster = new RecordedCluster({ nodes: 1, secretFile, nowMs });
    await cluster.start();
    await cluster.bootstrap(1);
    await cluster.settle();
    await cluster.run("restore", "--from", path.join(directory, "backup"), "--users");
    await expectContents();
  });

  it("decodes its peer messages, and encodes them to the same bytes", async () => {
    const endpoints = await servedEndpoints();
    const open = (message: string) => decodeEnvelope(new Uint8Array(Buffer.from(message, "base64")));
    const calls = readFixture("messages.json") as RecordedCall[];
    expect(calls).not.to.have.lengthOf(0);
    for (const { endpoint: name, ...recorded } of calls) {
      const envelope = open(recorded.request);
      const endpoint = endpoints.get(envelope.kind) ?? expect.fail(`${name} is no longer served`);
      const reencode = (): object => {
        const { request, ...header } = decodeRequest(endpoint, envelope);
        const { reader, rankFloor } = open(recorded.response);
        const response = decodeBody(endpoint.response, reader);
        return {
          request: toBase64(encodeRequest(endpoint, header, request)),
          response: toBase64(encodeResponse(endpoint.response, header.call, response, rankFloor)),
        };
      };
      let result: unknown;
      expect(() => (result = reencode()), name).not.to.throw();
      expect(result, name).to.deep.equal(recorded);
    }
  });
});

describe("compatibility: a data directory of a newer release", () => {
  let node: SingleNode;
  beforeEach(() => {
    node = new SingleNode();
    cpSync(path.join(directory, "node-1"), node.dataDir, { recursive: true });
  });
  afterEach(() => node.remove());

  function raiseSchemaVersion(file: string): void {
    const database = new Sqlite(file);
    database.pragma("user_version = 99");
    database.close();
  }

  /** Leaves the files as a crash would: the new version is only in the WAL. */
  function raiseSchemaVersionInWal(file: string): void {
    const copy = path.join(node.directory, "copy.db");
    cpSync(file, copy);
    const database = new Sqlite(copy);
    database.pragma("user_version = 99");
    for (const suffix of ["-wal", "-shm"]) cpSync(copy + suffix, file + suffix);
    database.close();
  }

  const raiseHeaderVersion = (file: string): void =>
    writeFileSync(file, readFileSync(file, "utf8").replace(/ 1 sha256=.*/, " 99 another header"));
  const raiseFormatField = (file: string): void => writeFileSync(file, '{"format":99}');

  async function raiseRingFormat(file: string): Promise<void> {
    const store = new FileRingStore(file);
    await store.save(Buffer.from(Buffer.from(store.load()).toString().replace('"format":1', '"format":99')));
  }

  function checksums(): Record<string, string> {
    const hash = (name: string): string =>
      createHash("sha256")
        .update(readFileSync(path.join(node.dataDir, name)))
        .digest("hex");
    return Object.fromEntries(readdirSync(node.dataDir).map((name) => [name, hash(name)]));
  }

  const CASES: [name: string, where: string, raise: (file: string) => void | Promise<void>][] = [
    ["data.db", "header", raiseSchemaVersion],
    ["hints.db", "WAL", raiseSchemaVersionInWal],
    ["ring.json", "header", raiseHeaderVersion],
    ["ring.json", "ring", raiseRingFormat],
    ["access.json", "header", raiseHeaderVersion],
    ["node.json", "content", raiseFormatField],
    ["ack-log.json", "content", raiseFormatField],
  ];
  for (const [name, where, raise] of CASES)
    it(`is refused and left unchanged if ${name} has a newer version in its ${where}`, async () => {
      const file = path.join(node.dataDir, name);
      await raise(file);
      // A node that got any further would restore this file.
      if (name !== "node.json") rmSync(path.join(node.dataDir, "node.json"));
      const before = checksums();
      const child = await node.spawn({ stdio: ["ignore", "pipe", "pipe"] });
      let output = "";
      for (const stream of [child.stdout!, child.stderr!])
        stream.on("data", (bytes: Buffer) => {
          output += bytes.toString();
          if (output.includes('"node_started"')) child.kill();
        });
      await once(child, "close");
      expect(child.exitCode, output).to.equal(1);
      expect(output)
        .to.include(file)
        .and.match(/format (?:version )?99.* run that release or a later one/);
      expect(checksums()).to.deep.equal(before);
    });
});
