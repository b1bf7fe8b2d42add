/** The shortest path through the image, the chart and the operator. CI runs only this file of the suite. */
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";

import { installOperator, nextTestImage } from "../support/kubectl/installed-operator.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { ShellPod } from "./workload/pods.ts";

const NAME = "smoke";
const MAX_SETTLE_MS = 300_000;

/** Commits to a database that is opened as a node's writer opens it. */
const COMMIT = `
  import { openConnection } from "/app/dist/node/adapters/sqlite/schema.js";
  openConnection({ path: "/tmp/commit.db", role: "write", cacheBytes: 65536 }).exec("CREATE TABLE committed (x)");`;

describe("kubernetes: smoke test", function () {
  this.timeout(2 * MAX_SETTLE_MS);
  this.bail(true);
  const namespace = new TestNamespace("smoke");
  const shell = new ShellPod(namespace);
  const get = (): Promise<string> => shell.dynamokv(NAME, "get", "carts", "ada");
  const nodePods = async (): Promise<V1Pod[]> =>
    (await namespace.list<V1Pod>("pods")).filter(({ metadata }) => metadata!.name!.startsWith(`${NAME}-`));

  before(() => namespace.create());
  after(() => namespace.delete());

  it("installs the operator, and a cluster becomes Ready", async () => {
    await installOperator();
    await namespace.applyCluster(NAME, { size: 3, storage: { size: "1Gi", reclaimPolicy: "Delete" } });
    const { status } = await namespace.untilSettled(NAME, MAX_SETTLE_MS);
    expect(status?.readyNodes).to.equal(3);
  });

  it("serves a put and a get through the Service", async () => {
    await shell.start();
    await shell.dynamokv(NAME, "put", "carts", "ada", "apples");
    expect(await get()).to.equal("apples");
  });

  it("commits with fdatasync, and never with fsync", async () => {
    // The dynamic linker logs a function of libc when a library first calls it. A pod may not use ptrace.
    const trace =
      'LD_DEBUG=bindings node --input-type=module --eval "$0" 2>/tmp/bindings && grep sync /tmp/bindings';
    const bindings = await shell.run("sh", "-c", trace, COMMIT);
    const calls = bindings.matchAll(/binding file \S*better-sqlite3.* symbol `(f(?:data)?sync)'/g);
    expect(Array.from(calls, ([, name]) => name)).to.deep.equal(["fdatasync"]);
  });

  it("scales to four nodes and keeps the value", async () => {
    await namespace.kubectl(["scale", "dyn", NAME, "--replicas=4"]);
    const { status } = await namespace.untilSettled(NAME, MAX_SETTLE_MS);
    expect(status?.nodes?.filter(({ member }) => member)).to.have.length(4);
    expect(await get()).to.equal("apples");
  });

  it("replaces every pod when the image changes and keeps the value", async () => {
    await namespace.patchCluster(NAME, { image: nextTestImage() });
    await namespace.untilSettled(NAME, MAX_SETTLE_MS);
    const images = (await nodePods()).map(({ spec }) => spec!.containers[0]!.image);
    expect(images).to.deep.equal(Array(4).fill(nextTestImage()));
    expect(await get()).to.equal("apples");
  });
});
