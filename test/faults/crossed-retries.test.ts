import { expect } from "chai";
import { attempt, type JsonResponse, type RequestParts, sendJson } from "../integration/json-requests.ts";
import { until } from "../unit/until.ts";
import { waitForConvergence } from "./harness/convergence.ts";
import { FaultCluster } from "./harness/fault-cluster.ts";
import type { FaultNode } from "./harness/fault-node.ts";
import { between } from "./harness/packet-filter.ts";

const CONVERGENCE_TIMEOUT_MS = 120_000;

/**
 * A request is executed twice if its retry cannot reach the nodes that have the first attempt. `a#2` is the second
 * attempt of request a. The simulator covers many more orders.
 */
describe("faults: retries that miss their first attempts", () => {
  const cluster = new FaultCluster({ members: 5, unjoined: 0 });

  before(() => cluster.bootstrap());
  after(() => cluster.remove());

  type Request = readonly [method: string, target: string, parts: RequestParts];

  /** Repeats the request while the nodes have not adapted to a fault. */
  function succeed(node: FaultNode, ...[method, target, parts]: Request): Promise<JsonResponse> {
    const send = async (): Promise<JsonResponse | false> => {
      const response = await sendJson(node, method, target, parts);
      if (response.status < 300) return response;
      expect(response.status, JSON.stringify(response.json)).to.equal(503);
      return false;
    };
    return until(`${method} ${target} at ${node.name}`, send);
  }

  /** The request with this attempt, such as "a#2". */
  function set(key: string, path: readonly string[], execution: string, query = ""): Request {
    const [value, n] = execution.split("#") as [string, string];
    const body = { operations: [{ op: "set", path, value }] };
    return ["POST", `kv/orders.doc/${key}${query}`, { body, headers: attempt(value, Number(n)) }];
  }

  function isolate(side: readonly FaultNode[]): Promise<void> {
    const hosts = (isInside: boolean): string[] =>
      cluster.nodes.filter((node) => side.includes(node) === isInside).map(({ host }) => host);
    return cluster.network.cut(between(hosts(true), hosts(false)), "reject");
  }

  /** Heals the cluster, and returns the value on which all nodes agree. */
  async function finalValue(target: string): Promise<unknown> {
    await cluster.network.heal();
    await cluster.startAll();
    await waitForConvergence(cluster, CONVERGENCE_TIMEOUT_MS);
    const values = [];
    for (const node of cluster.nodes) values.push((await succeed(node, "GET", `${target}?r=3`, {})).json);
    for (const value of values) expect(value).to.deep.equal(values[0]);
    return values[0];
  }

  it("two updates that are retried in the opposite order after a crash do not delete each other", async () => {
    const [crashed, other] = (await cluster.ownersOf("orders.doc", "crash")) as [FaultNode, FaultNode];
    await succeed(other, "PUT", "kv/orders.doc/crash?w=3&pw=3", { body: { id: 1, status: "new" } });
    // The node stores both updates, and cannot replicate them.
    await isolate([crashed]);
    for (const execution of ["paid#1", "packed#1"])
      await succeed(crashed, ...set("crash", ["status"], execution, "?r=1&w=1"));
    await crashed.terminate("SIGKILL");
    await cluster.network.heal();
    for (const execution of ["packed#2", "paid#2"])
      await succeed(other, ...set("crash", ["status"], execution));
    expect(await finalValue("kv/orders.doc/crash")).to.deep.equal({ id: 1, status: "paid" });
  });

  it("nor do they across a network partition, if each replaces the whole document", async () => {
    const [left, right] = [cluster.nodes[0]!, cluster.nodes[4]!];
    await isolate(cluster.nodes.slice(0, 2));
    for (const execution of ["a#1", "b#1"]) await succeed(left, ...set("split", [], execution));
    for (const execution of ["b#2", "a#2"]) await succeed(right, ...set("split", [], execution));
    expect(await finalValue("kv/orders.doc/split")).to.equal("a");
  });

  it("a retry does not let a put win that had finished before the latest one began", async () => {
    const [left, right] = [cluster.nodes[0]!, cluster.nodes[4]!];
    const put = (node: FaultNode, body: string, n: number) =>
      succeed(node, "PUT", "kv/cache.lww/split", { body, headers: attempt(body, n) });
    await isolate(cluster.nodes.slice(0, 2));
    await put(left, "a", 1);
    await put(left, "a", 2);
    await put(left, "b", 1);
    await put(right, "x", 1);
    await put(right, "a", 3);
    expect(await finalValue("kv/cache.lww/split")).to.be.oneOf(["x", "a"]);
  });
});
