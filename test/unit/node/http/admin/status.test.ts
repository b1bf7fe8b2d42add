import { expect } from "chai";
import type { RoutingTable } from "../../../../../common/api/http.ts";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import {
  NodeStatus,
  type RoutingTableSources,
  RoutingTableText,
  type StatusDeps,
} from "../../../../../node/http/admin/status.ts";
import { membersOf, nodeId, ringOf } from "../../core/reconfig/made-ring.ts";

describe("the admin API over a disk that gives no answer", () => {
  const never = <T>(): Promise<T> => new Promise(() => undefined);
  const key = { bucket: new Uint8Array([1]), key: new Uint8Array([2]) };

  it("says so after ten seconds, of a replica and of the partitions", async () => {
    const timers: (() => void)[] = [];
    const admin = new NodeStatus({
      self: { id: nodeId(0) },
      ring: { current: () => ringOf({ members: membersOf(3) }) },
      store: { read: never, partitionRoots: never },
      hash: md5Digester,
      timers: { after: (_delayMs: number, run: () => void) => timers.push(run) && ((): void => undefined) },
    } as unknown as StatusDeps);
    const answers = Promise.all([admin.replica(key), admin.partitions()]);
    expect(timers.length).to.equal(2);
    for (const run of timers) run();
    for (const answer of await answers) {
      expect(answer).to.include({ kind: "failed", code: "storage_failed" });
      expect(answer).to.have.property("message").that.includes("did not answer in 10 s");
    }
  });
});

describe("routing table", () => {
  it("is made once a change of the ring or of who is reachable, whoever asks", () => {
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
    const table = new RoutingTableText({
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
    expect(lists).to.equal(8);
    isUp = false;
    expect(read().members[0]!.reachable).to.equal(false);
    hash = "b";
    expect([read().hash, read().hash, lists]).to.deep.equal(["b", "b", 24]);
  });
});
