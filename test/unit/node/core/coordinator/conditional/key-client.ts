import { expect } from "chai";
import { decodeUtf8, encodeUtf8 } from "../../../../../../node/core/codec/bytes.ts";
import type { ClientKeyOperation } from "../../../../../../node/core/coordinator/conditional/key-operations.ts";
import type { Precondition, PutRequest } from "../../../../../../node/core/coordinator/types.ts";
import { partitionOf, positionOf, redisBucket } from "../../../../../../node/core/ring/ring.ts";
import type { NodeSettings } from "../../../../../../node/core/settings.ts";
import { decodeRecord } from "../../../../../../node/core/version/codec.ts";
import type { KeyRecord } from "../../../../../../node/core/version/record.ts";
import { execute } from "../../../../../support/virtual/world/execute.ts";
import { toRowKey } from "../../../../../support/virtual/world/simulated-disk.ts";
import {
  type ClusterHarness,
  type Message,
  startCluster,
  type TestNode,
} from "../../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { noOptions } from "../../../../../support/virtual/coordinator-harness.ts";

export const [SIBLINGS, LWW, REDIS] = ["carts", "settings.lww", redisBucket(0)];
export const ABSENT: Precondition = { kind: "absent" };
export const PRESENT: Precondition = { kind: "present" };
export const INCR: ClientKeyOperation = { kind: "increment", type: "string", amount: "1" };
export const EMPTY = new Uint8Array(0);
export const MINUTE_MS = 60_000;

/** A client of one key in a cluster, normally of five nodes. */
export class Client {
  readonly cluster: ClusterHarness;
  readonly name;
  readonly position: Uint8Array;
  /** The owners in the order in which they are asked to propose, and a node that is none if there is one. */
  readonly owners: readonly [TestNode, TestNode, TestNode];
  readonly other: TestNode;
  #requests = 0;

  constructor(cluster: ClusterHarness, bucket: string) {
    this.cluster = cluster;
    this.name = { bucket: encodeUtf8(bucket), key: encodeUtf8("k") };
    const { core, ports } = cluster.nodes[0]!;
    this.position = positionOf(this.name, ports.hash);
    const { owners, fallbacks } = core.ring.routes(partitionOf(this.position, 8)).read;
    this.owners = owners.map((id) => cluster.node(id)) as [TestNode, TestNode, TestNode];
    this.other = cluster.node(fallbacks[0] ?? owners[1]!);
  }

  request() {
    return { ...this.name, requestId: `r${++this.#requests}`, attempt: 1, options: noOptions };
  }

  startPut(text: string, fields: Partial<PutRequest>, via = this.other) {
    const content = { value: encodeUtf8(text), contentType: "text/plain", context: EMPTY };
    return execute(via.core, { op: "put", ...this.request(), ...content, ...fields });
  }

  async put(text: string, fields: Partial<PutRequest>, via = this.other): Promise<string> {
    const result = await this.cluster.run(this.startPut(text, fields, via));
    return result.kind === "failed" ? `${result.code}${result.maybeApplied ? "?" : ""}` : "ok";
  }

  async delete(precondition: Precondition): Promise<void> {
    const request = { ...this.request(), context: undefined, precondition };
    expect(await this.cluster.run(execute(this.other.core, { op: "delete", ...request }))).to.include({
      kind: "written",
    });
  }

  async get(isConsistent: boolean, via = this.other) {
    const result = await this.cluster.run(execute(via.core, { op: "get", ...this.request(), isConsistent }));
    if (result.kind === "failed") throw new Error(result.message);
    return { ...result, text: result.siblings.map(({ value }) => decodeUtf8(value)).join(" | ") };
  }

  async apply(operation: ClientKeyOperation, via = this.other) {
    const result = await execute(via.core, { op: "conditional", ...this.request(), operations: [operation] });
    if (result.kind === "failed") throw new Error(result.message);
    return result.outcomes[0]!;
  }

  recordOn(node: TestNode, database: "data" | "hints" = "data"): KeyRecord | undefined {
    const row = node.disk[database].rows.get(toRowKey(this.position));
    return row && decodeRecord(row.record);
  }

  /** Holds back the matching messages. The returned function delivers them. */
  hold(filter: (message: Message) => boolean): () => void {
    const held: Message[] = [];
    const stop = this.cluster.drop((message) => filter(message) && held.push(message) > 0);
    return () => {
      stop();
      for (const { deliver } of held) deliver();
    };
  }

  /** Leaves the proposal of an uncertain put on the first owner alone. */
  async strand(text: string, fields: Partial<PutRequest> = {}): Promise<void> {
    const [first] = this.owners;
    const stop = this.cluster.drop(
      ({ from, endpoint }) =>
        from === first && (endpoint === "conditional.accept.batch" || endpoint === "forward"),
    );
    const options = { ...noOptions, timeoutMs: 100 };
    expect(await this.put(text, { precondition: ABSENT, options, ...fields }, first)).to.match(/\?$/);
    stop();
    expect(this.owners.map((node) => this.recordOn(node)?.consensus?.proposal !== undefined)).to.deep.equal([
      true,
      false,
      false,
    ]);
  }
}

export const RING = makeRing({ members: makeMembers(5), partitions: 8 });

export async function connect(
  bucket: string,
  settings: Partial<NodeSettings> = {},
  ring = RING,
): Promise<Client> {
  const nodes = ring.members.length;
  const cluster = await startCluster({ nodes, ring, settings, tasks: ["membership", "rebalance"] });
  // Until then, the nodes have not told each other that they have no misplaced rows.
  await cluster.advance(10_000);
  return new Client(cluster, bucket);
}

/** A cluster whose nodes have closed the rounds that may have been open when they started. */
export async function connectAndCloseRounds(bucket: string): Promise<Client> {
  const tasks = ["membership", "rebalance", "antiEntropy", "openRounds"] as const;
  const cluster = await startCluster({
    nodes: 3,
    ring: makeRing({ members: makeMembers(3), partitions: 8 }),
    tasks,
  });
  await cluster.advance(MINUTE_MS);
  return new Client(cluster, bucket);
}
