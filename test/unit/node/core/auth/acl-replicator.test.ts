import { expect } from "chai";
import fc from "fast-check";
import type { AccessRules } from "../../../../../node/core/auth/acl.ts";
import { type ClusterHarness, startCluster, type TestNode } from "../cluster-harness.ts";
import { PASSWORD, rulesFor, sha256 } from "./acl-fixtures.ts";

const carts = rulesFor([{ name: "carts", can: ["read"] }]);
const prices = rulesFor([{ name: "prices", can: ["read"] }]);
const bucket = new TextEncoder().encode("carts");

const letsShopRead = ({ core }: TestNode): boolean =>
  core.access.current.signIn("shop", sha256(PASSWORD), 0)?.caller.may("read", bucket) ?? false;

describe("access keeper", () => {
  let cluster: ClusterHarness;

  async function start(nodes: number): Promise<[TestNode, TestNode, TestNode]> {
    cluster = await startCluster({ nodes });
    return [...cluster.nodes] as [TestNode, TestNode, TestNode];
  }

  const replace = ({ core }: TestNode, rules: AccessRules, seen: number) =>
    cluster.run(core.access.replace(rules, seen));
  const dropFetches = () => cluster.drop(({ endpoint }) => endpoint === "access.get");

  /** Lets any fetch in flight time out, then has all nodes gossip twice. */
  async function gossip(): Promise<void> {
    for (const waitMs of [2_100, 50]) {
      await cluster.advance(waitMs);
      for (const { core } of cluster.nodes) core.membership.tellAll();
    }
    await cluster.settle();
  }

  /** Makes saves fail or block until the returned function is called. */
  function breakDisk({ ports: { accessStore } }: TestNode, fault: "full" | "stalled"): () => void {
    const save = accessStore.save.bind(accessStore);
    const waiting: (() => void)[] = [];
    accessStore.save = (bytes) =>
      fault === "full"
        ? Promise.reject(new Error("no space left"))
        : new Promise((resolve) => void waiting.push(() => resolve(save(bytes))));
    return () => {
      accessStore.save = save;
      for (const resume of waiting) resume();
    };
  }

  it("brings a change of one node to all, and keeps it over a restart", async () => {
    const nodes = await start(3);
    expect(await replace(nodes[1], carts, 0)).to.include({ version: 1 });
    await gossip();
    expect(nodes.map(letsShopRead)).to.deep.equal([true, true, true]);
    expect(nodes.map(({ core }) => core.access.current.anonymous)).to.deep.equal([
      undefined,
      undefined,
      undefined,
    ]);
    await nodes[2].restart();
    expect(letsShopRead(nodes[2])).to.equal(true);
  });

  it("refuses a change whose author has not read the last one, but takes the same change again", async () => {
    const [node] = await start(1);
    const first = await replace(node, carts, 0);
    expect(await replace(node, prices, 0)).to.include({ code: "version_conflict" });
    expect(await replace(node, carts, 0)).to.deep.equal(first);
    expect(await replace(node, prices, 1)).to.include({ version: 2 });
    const both = await cluster.run(
      Promise.all([carts, rulesFor([])].map((rules) => node.core.access.replace(rules, 2))),
    );
    expect(both.map((outcome) => "code" in outcome)).to.deep.equal([false, true]);
  });

  it("takes no change on top of a document when it knows of a later one", async () => {
    const [one, other] = await start(2);
    await replace(one, carts, 0);
    await gossip();
    await cluster.partition(other);
    await replace(one, rulesFor([]), 1);
    const restoreFetches = dropFetches();
    await cluster.heal();
    expect(await replace(other, prices, 1)).to.include({ code: "version_conflict" });
    restoreFetches();
    await gossip();
    expect([one, other].map(letsShopRead)).to.deep.equal([false, false]);
    expect(await replace(other, prices, 2)).to.include({ version: 3 });
  });

  it("ends with one document everywhere, whatever was cut off, changed and restarted", async () => {
    const step = fc.record({
      node: fc.nat(2),
      does: fc.constantFrom("change", "leave", "return", "restart"),
      name: fc.constantFrom("a", "b", "c"),
    });
    await fc.assert(
      fc.asyncProperty(fc.array(step, { maxLength: 12 }), async (steps) => {
        const nodes = await start(3);
        let latest = 0;
        for (const { node: i, does, name } of steps) {
          const node = nodes[i]!;
          if (does === "restart") await node.restart();
          else if (does !== "change") await (does === "leave" ? cluster.partition(node) : cluster.heal(node));
          else {
            const seen = node.core.access.stamp()?.version ?? 0;
            const rules = rulesFor([{ name, can: ["write"] }]);
            const outcome = await replace(node, rules, seen);
            if (!("code" in outcome)) latest = Math.max(latest, outcome.version);
          }
        }
        await cluster.heal();
        await gossip();
        const [first, ...others] = nodes.map(({ core }) => core.access.stamp());
        expect(first?.version ?? 0).to.equal(latest);
        for (const other of others) expect(other).to.deep.equal(first);
      }),
    );
  });

  it("lets nobody in with a broken file, says why, and takes the document of another node", async () => {
    const [whole, broken] = await start(2);
    await replace(whole, carts, 0);
    await gossip();
    broken.disk.access = new TextEncoder().encode("{");
    await cluster.partition(whole);
    await broken.restart();
    expect([letsShopRead(broken), broken.core.access.current.anonymous]).to.deep.equal([false, undefined]);
    expect(broken.core.access.problem).to.include("JSON");
    expect(broken.events).to.deep.include({ kind: "acl_invalid", reason: broken.core.access.problem });
    await cluster.heal();
    await gossip();
    expect([letsShopRead(broken), broken.core.access.problem]).to.deep.equal([true, ""]);
  });

  it("is closed as soon as it hears of a document that it lacks", async () => {
    const [one, fresh] = await start(2);
    await cluster.partition(fresh);
    await replace(one, carts, 0);
    expect(fresh.core.access.current.anonymous?.may("write", bucket)).to.equal(true);
    dropFetches();
    await cluster.heal();
    expect(fresh.core.access.current.anonymous).to.equal(undefined);
  });

  it("lets only so many changes wait for the disk", async () => {
    const [node] = await start(1);
    const all = await cluster.run(
      Promise.all(Array.from({ length: 100 }, () => node.core.access.replace(carts, 0))),
    );
    const refused = all.filter((outcome) => "code" in outcome && outcome.code === "busy");
    expect(all.length - refused.length).to.be.within(1, 16);
    expect(await replace(node, prices, 1)).to.include({ version: 2 });
  });

  for (const trouble of ["full", "stalled"] as const)
    it(`takes rights away also where the disk is ${trouble}, and stores that when it can`, async () => {
      const [one, troubled] = await start(2);
      await replace(one, carts, 0);
      await gossip();
      const mend = breakDisk(troubled, trouble);
      for (const [seen, rules] of [prices, carts, prices].entries()) {
        await replace(one, rules, seen + 1);
        await gossip();
        expect(letsShopRead(troubled)).to.equal(rules === carts);
      }
      mend();
      await gossip();
      await troubled.restart();
      expect(troubled.core.access.stamp()).to.deep.equal(one.core.access.stamp());
    });

  it("refuses a change that a later one overtakes while it is stored", async () => {
    const [one, slow] = await start(2);
    const mend = breakDisk(slow, "stalled");
    const overtaken = slow.core.access.replace(carts, 0);
    await replace(one, prices, 0);
    await replace(one, rulesFor([]), 1);
    await gossip();
    mend();
    expect(await cluster.run(overtaken)).to.include({ code: "version_conflict" });
    expect(letsShopRead(slow)).to.equal(false);
    await gossip();
    await slow.restart();
    expect(slow.core.access.stamp()).to.deep.equal(one.core.access.stamp());
  });

  it("takes no change that it cannot store", async () => {
    const [node] = await start(1);
    const mend = breakDisk(node, "full");
    expect(await replace(node, carts, 0)).to.include({ code: "storage_failed" });
    expect(node.core.access.stamp()).to.equal(undefined);
    expect(node.events.at(-1)).to.deep.equal({ kind: "acl_save_failed", reason: "no space left" });
    mend();
    expect(await replace(node, carts, 0)).to.include({ version: 1 });
  });
});
