import { expect } from "chai";
import { attempt } from "../../../../support/api/json-requests.ts";
import { inVirtualTime } from "../../../../support/virtual/virtual-cluster.ts";

/** test/scenarios/outages.txt has what becomes of the data. */
describe("a get that reaches no owner", () => {
  for (const [bucket, keepsSiblings] of [
    ["carts", true],
    ["carts.lww", false],
    ["carts.doc", false],
  ] as const)
    it(`of a key or item in ${bucket} needs pr=0 for a 404, and ${keepsSiblings ? "advises" : "does not advise"} that`, () =>
      inVirtualTime(async (cluster) => {
        const owners = await cluster.ownersOf(bucket, "eve");
        const node = [0, 1, 2, 3].find((each) => !owners.includes(each))!;
        await cluster.partition(owners, false);
        for (const target of [`kv/${bucket}/eve`, `items/${bucket}/eve/note`]) {
          const { status, json } = await cluster.send(node, "GET", target);
          expect([status, JSON.stringify(json).includes("pr=0")]).to.deep.equal([503, keepsSiblings]);
          expect((await cluster.send(node, "GET", `${target}?pr=0`)).status).to.equal(404);
        }
      }));
});

describe("a put that cannot reach its quorum", () => {
  for (const bucket of ["carts", "carts.lww", "carts.doc"])
    it(`in ${bucket} may have been applied only if its node has an earlier attempt`, () =>
      inVirtualTime(async (cluster) => {
        const node = (await cluster.ownersOf(bucket, "eve"))[0]!;
        const put = async (id: string, n: number) =>
          (await cluster.send(node, "PUT", `kv/${bucket}/eve?r=1`, { headers: attempt(id, n), body: 1 }))
            .json;
        await cluster.partition([node], true);
        expect(await put("early", 1)).to.nested.include({ "error.maybeApplied": true });
        await cluster.wait(4_000);
        expect(await put("early", 2)).to.nested.include({ "error.maybeApplied": true });
        expect(await put("late", 1)).to.nested.include({ "error.maybeApplied": false });
      }));
});
