import { expect } from "chai";
import { ScriptCache } from "../../../../../node/redis/scripts/cache.ts";
import { makeMembers } from "../../../../support/virtual/ring-fixtures.ts";

const SOURCE = new TextEncoder().encode("return 1");
const alone = (): ScriptCache =>
  new ScriptCache({ peers: () => [], query: () => Promise.resolve(undefined), timeoutScale: 1 });

describe("ScriptCache", () => {
  it("keeps a user's script from another who asks for it, fills the cache and flushes it", async () => {
    const cache = alone();
    const sha1 = cache.add("ada", SOURCE);
    expect(await cache.find("eve", sha1)).to.equal(undefined);
    const flood = Array.from({ length: 100 }, (_, i) => cache.add("eve", Buffer.alloc(65_536, i)));
    expect(await cache.find("eve", flood[0]!)).to.equal(undefined);
    expect(await cache.find("eve", flood[99]!)).to.have.length(65_536);
    await cache.flush("eve");
    expect(await cache.find("ada", sha1)).to.deep.equal(SOURCE);
  });

  it("finds a script on the last of 12 peers, without waiting for one that is paused", async () => {
    const [holder, empty] = [alone(), alone()];
    const peers = makeMembers(12).map(({ id }) => id);
    const cache = new ScriptCache({
      peers: () => peers,
      query: async (peer, query) =>
        peer === peers[10]
          ? new Promise(() => undefined)
          : (peer === peers[11] ? holder : empty).handleQuery(query),
      timeoutScale: 100,
    });
    expect(await cache.find("ada", holder.add("ada", SOURCE))).to.deep.equal(SOURCE);
  });
});
