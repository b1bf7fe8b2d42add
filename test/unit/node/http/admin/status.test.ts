import { expect } from "chai";
import type { RoutingTable } from "../../../../../common/api/http.ts";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import {
  NodeStatus,
  type RoutingTableSources,
  RoutingTableCache,
  type StatusDeps,
} from "../../../../../node/http/admin/status.ts";
import { makeMembers, nodeId, makeRing } from "../../../../support/virtual/ring-fixtures.ts";

describe("NodeStatus with a hung disk", () => {
  const never = <T>(): Promise<T> => new Promise(() => undefined);
  const key = { bucket: new Uint8Array([1]), key: new Uint8Array([2]) };

  it("fails replica and partition reads after ten seconds", async () => {
    const timers: (() => void)[] = [];
    const admin = new NodeStatus({
      timeoutScale: 1,
      self: { id: nodeId(0) },
      ring: { current: () => makeRing({ members: makeMembers(3) }) },
      store: { read: never, partitionRoots: never },
      hash: md5Digester,
      timers: { after: (_delayMs: number, run: () => void) => timers.push(run) && ((): void => undefined) },
    } as unknown as StatusDeps);
    const results = Promise.all([admin.replica(key), admin.partitions()]);
    expect(timers.length).to.equal(2);
    for (const run of timers) run();
    for (const result of await results) {
      expect(result).to.include({ kind: "failed", code: "storage_failed" });
      expect(result).to.have.property("message").that.includes("timed out after 10 s");
    }
  });
});

describe("NodeStatus of an isolated node", () => {
  it("is not ready only while it lacks a quorum and has a valid report that others have one", () => {
    let [monotonicMs, connected] = [0, false];
    const status = new NodeStatus({
      self: { id: nodeId(0) },
      ring: {
        current: () => makeRing({ members: makeMembers(3) }),
        membershipState: () => "active",
        mayAcknowledge: () => true,
      },
      directory: { peers: () => [{ id: nodeId(1), connected }] },
      membership: { known: () => [], view: () => ({}) },
      recovery: { staleData: {} },
      access: { error: "" },
      quorums: { readQuorum: 2, writeQuorum: 2 },
      isDraining: () => false,
      isReadOnly: () => false,
      monotonicMs: () => monotonicMs,
    } as unknown as StatusDeps);
    expect(status.ready().ready, "no report").to.equal(true);
    status.reportQuorum({ validMs: 1_000 });
    expect(status.ready().ready, "reported").to.equal(false);
    connected = true;
    expect(status.ready().ready, "reconnected").to.equal(true);
    [monotonicMs, connected] = [1_000, false];
    expect(status.ready().ready, "expired").to.equal(true);
  });
});

describe("routing table", () => {
  it("is rebuilt only when the ring or a member's reachability changes", () => {
    let hash = "a";
    let isUp = true;
    let lists = 0;
    const peer = { id: "n1", address: "h:1", clientAddress: "h:2", zone: "z", version: "1", connected: true };
    const ring = {
      clusterId: "c",
      epoch: 1,
      parameters: { partitions: 8, replicas: 1 },
      members: [{ id: "n1", zone: "z" }],
    };
    const table = new RoutingTableCache({
      self: peer,
      directory: { peers: () => [] },
      membership: { known: () => [], isHealthy: () => isUp },
      ring: {
        current: () => ring,
        hash: () => hash,
        preferenceList: () => {
          lists += 1;
          return { owners: ["n1"], fallbacks: [] };
        },
      },
    } as unknown as RoutingTableSources);
    const read = (): RoutingTable => JSON.parse(table.read()!) as RoutingTable;
    expect(read().members).to.deep.equal([{ id: "n1", zone: "z", address: "h:2", reachable: true }]);
    expect(read().owners).to.deep.equal(Array.from({ length: 8 }, () => [0]));
    expect(read().zone).to.equal("z");
    expect(lists).to.equal(8);
    isUp = false;
    expect(read().members[0]!.reachable).to.equal(false);
    hash = "b";
    expect([read().hash, read().hash, lists]).to.deep.equal(["b", "b", 24]);
  });
});
