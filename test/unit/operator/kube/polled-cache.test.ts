import { expect } from "chai";
import { RESOURCES } from "../../../../operator/kube/client.ts";
import {
  OversizedSecret,
  PolledCache,
  type PolledCacheOptions,
} from "../../../../operator/kube/polled-cache.ts";
import { makeCluster } from "../../../support/operator/observed-cluster.ts";

describe("operator: PolledCache", () => {
  const cluster = makeCluster();
  const [own, kept, gone] = [
    { namespace: "shop", name: "own" },
    { namespace: "till", name: "kept" },
    { namespace: "till", name: "gone" },
  ] as const;

  function cacheOf(password: string) {
    const fetched: string[] = [];
    const get = async (_: unknown, name: { name: string }) => {
      fetched.push(name.name);
      return { metadata: { ...name, resourceVersion: "1" }, data: { password } };
    };
    const cache = new PolledCache({
      client: { get },
      clock: { monotonicMs: () => 0 },
    } as unknown as PolledCacheOptions);
    return { cache, fetched };
  }

  it("keeps nothing but the version of a large Secret in another namespace", async () => {
    const { cache } = cacheOf("p".repeat(40_000));
    expect(await cache.get(cluster, RESOURCES.secrets, kept))
      .to.be.instanceOf(OversizedSecret)
      .and.have.keys("metadata");
    expect(await cache.get(cluster, RESOURCES.secrets, own)).to.have.property("data");
  });

  it("evicts only the Secrets in other namespaces that are no longer needed", async () => {
    const { cache, fetched } = cacheOf("p");
    const readAll = () =>
      Promise.all([own, kept, gone].map((name) => cache.get(cluster, RESOURCES.secrets, name)));
    await readAll();
    cache.retainForeignSecrets(cluster, [kept]);
    await readAll();
    expect(fetched).to.deep.equal(["own", "kept", "gone", "gone"]);
  });
});
