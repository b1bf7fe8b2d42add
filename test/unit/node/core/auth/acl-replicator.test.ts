import { expect } from "chai";
import fc from "fast-check";
import { type AccessNode, AccessRig, PASSWORD, rulesFor, sha256 } from "./access-rig.ts";

const carts = rulesFor([{ name: "carts", can: ["read"] }]);
const prices = rulesFor([{ name: "prices", can: ["read"] }]);
const bucket = new TextEncoder().encode("carts");

const letsShopRead = ({ keeper }: AccessNode): boolean =>
  keeper.current.signIn("shop", sha256(PASSWORD), 0)?.caller.may("read", bucket) ?? false;

describe("access keeper", () => {
  it("brings a change of one node to all, and keeps it over a restart", async () => {
    const rig = new AccessRig();
    const nodes = [rig.add(), rig.add(), rig.add()];
    expect(await nodes[1]!.keeper.replace(carts, 0)).to.include({ version: 1 });
    await rig.settle();
    expect(nodes.map(letsShopRead)).to.deep.equal([true, true, true]);
    expect(nodes.map(({ keeper }) => keeper.current.anonymous)).to.deep.equal([
      undefined,
      undefined,
      undefined,
    ]);
    nodes[2]!.restart();
    expect(letsShopRead(nodes[2]!)).to.equal(true);
  });

  it("refuses a change whose author has not read the last one, but takes the same change again", async () => {
    const { keeper } = new AccessRig().add();
    const first = await keeper.replace(carts, 0);
    expect(await keeper.replace(prices, 0)).to.include({ code: "version_passed" });
    expect(await keeper.replace(carts, 0)).to.deep.equal(first);
    expect(await keeper.replace(prices, 1)).to.include({ version: 2 });
    const both = await Promise.all([keeper.replace(carts, 2), keeper.replace(rulesFor([]), 2)]);
    expect(both.map((outcome) => "code" in outcome)).to.deep.equal([false, true]);
  });

  it("takes no change on top of a document when it knows of a later one", async () => {
    const rig = new AccessRig();
    const [one, other] = [rig.add(), rig.add()];
    await one.keeper.replace(carts, 0);
    await rig.settle();
    other.isAway = true;
    await one.keeper.replace(rulesFor([]), 1);
    other.isAway = false;
    one.isMute = true;
    expect(await other.keeper.replace(prices, 1)).to.include({ code: "version_passed" });
    one.isMute = false;
    await rig.settle();
    expect([one, other].map(letsShopRead)).to.deep.equal([false, false]);
    expect(await other.keeper.replace(prices, 2)).to.include({ version: 3 });
  });

  it("ends with one document everywhere, whatever was cut off, changed and restarted", async () => {
    const step = fc.record({
      node: fc.nat(2),
      does: fc.constantFrom("change", "leave", "return", "restart"),
      name: fc.constantFrom("a", "b", "c"),
    });
    await fc.assert(
      fc.asyncProperty(fc.array(step, { maxLength: 12 }), async (steps) => {
        const rig = new AccessRig();
        const nodes = [rig.add(), rig.add(), rig.add()];
        let latest = 0;
        for (const { node: i, does, name } of steps) {
          const node = nodes[i]!;
          if (does === "restart") node.restart();
          else if (does !== "change") node.isAway = does === "leave";
          else {
            const seen = node.keeper.stamp()?.version ?? 0;
            const rules = rulesFor([{ name, can: ["write"] }]);
            const outcome = await node.keeper.replace(rules, seen);
            if (!("code" in outcome)) latest = Math.max(latest, outcome.version);
          }
        }
        for (const node of nodes) node.isAway = false;
        await rig.settle();
        const [first, ...others] = nodes.map(({ keeper }) => keeper.stamp());
        expect(first?.version ?? 0).to.equal(latest);
        for (const other of others) expect(other).to.deep.equal(first);
      }),
    );
  });

  it("lets nobody in with a broken file, says why, and takes the document of another node", async () => {
    const rig = new AccessRig();
    const [whole, broken] = [rig.add(), rig.add()];
    await whole.keeper.replace(carts, 0);
    await rig.settle();
    broken.store.damage = "its checksum does not match";
    whole.isAway = true;
    broken.restart();
    expect([letsShopRead(broken), broken.keeper.current.anonymous]).to.deep.equal([false, undefined]);
    expect(broken.keeper.problem).to.equal("its checksum does not match");
    expect(broken.events.at(-1)).to.include({ kind: "access_unusable", reason: broken.keeper.problem });
    whole.isAway = false;
    await rig.settle();
    expect([letsShopRead(broken), broken.keeper.problem]).to.deep.equal([true, ""]);
  });

  it("is closed as soon as it hears of a document that it lacks", async () => {
    const rig = new AccessRig();
    const [one, fresh] = [rig.add(), rig.add()];
    fresh.isAway = true;
    await one.keeper.replace(carts, 0);
    expect(fresh.keeper.current.anonymous?.may("write", bucket)).to.equal(true);
    fresh.isAway = false;
    fresh.keeper.heard();
    expect(fresh.keeper.current.anonymous).to.equal(undefined);
  });

  it("lets only so many changes wait for the disk", async () => {
    const { keeper } = new AccessRig().add();
    const all = await Promise.all(Array.from({ length: 100 }, () => keeper.replace(carts, 0)));
    const refused = all.filter((outcome) => "code" in outcome && outcome.code === "busy");
    expect(all.length - refused.length).to.be.within(1, 16);
    expect(await keeper.replace(prices, 1)).to.include({ version: 2 });
  });

  for (const trouble of ["full", "stalled"])
    it(`takes rights away also where the disk is ${trouble}, and stores that when it can`, async () => {
      const rig = new AccessRig();
      const [one, troubled] = [rig.add(), rig.add()];
      await one.keeper.replace(carts, 0);
      await rig.settle();
      let mend = (): void => void (troubled.store.fails = false);
      if (trouble === "full") troubled.store.fails = true;
      else troubled.store.stall = new Promise((resolve) => (mend = resolve));
      for (const [seen, rules] of [prices, carts, prices].entries()) {
        await one.keeper.replace(rules, seen + 1);
        await rig.settle();
        expect(letsShopRead(troubled)).to.equal(rules === carts);
      }
      mend();
      await rig.settle();
      troubled.restart();
      expect(troubled.keeper.stamp()).to.deep.equal(one.keeper.stamp());
    });

  it("refuses a change that a later one overtakes while it is stored", async () => {
    const rig = new AccessRig();
    const [one, slow] = [rig.add(), rig.add()];
    let mend = (): void => undefined;
    slow.store.stall = new Promise((resolve) => (mend = resolve));
    const overtaken = slow.keeper.replace(carts, 0);
    await one.keeper.replace(prices, 0);
    await one.keeper.replace(rulesFor([]), 1);
    await rig.settle();
    mend();
    expect(await overtaken).to.include({ code: "version_passed" });
    expect(letsShopRead(slow)).to.equal(false);
    await rig.settle();
    slow.restart();
    expect(slow.keeper.stamp()).to.deep.equal(one.keeper.stamp());
  });

  it("takes no change that it cannot store", async () => {
    const { keeper, store, events } = new AccessRig().add();
    store.fails = true;
    expect(await keeper.replace(carts, 0)).to.include({ code: "storage_failed" });
    expect(keeper.stamp()).to.equal(undefined);
    expect(events.at(-1)).to.deep.equal({ kind: "access_not_stored", reason: "no space left" });
    store.fails = false;
    expect(await keeper.replace(carts, 0)).to.include({ version: 1 });
  });
});
