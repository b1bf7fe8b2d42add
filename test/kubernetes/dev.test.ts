/** Tests `dynamokv dev` from the image in a real container runtime. */
import { expect } from "chai";

import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";

const IMAGE = process.env["DYNAMOKV_TEST_IMAGE"]!;
/** The memory limit for all three idle nodes plus the command that started them. */
const MAX_IDLE_BYTES = 600 * 1000 * 1000;
const IDLE_MS = 10_000;

/**
 * Retries a put until it succeeds, then prints the milliseconds since the container's first process started.
 */
const FIRST_PUT = `
  const { readFileSync } = require("node:fs");
  const put = () => fetch("http://127.0.0.1:8081/v1/kv/carts/eve", { method: "PUT", body: "milk" });
  const ageMs = () => {
    const startedAt = Number(readFileSync("/proc/1/stat", "utf8").split(") ")[1].split(" ")[19]) / 100;
    return 1000 * (Number(readFileSync("/proc/uptime", "utf8").split(" ")[0]) - startedAt);
  };
  (async () => {
    while ((await put().catch(() => ({}))).status !== 204) await new Promise((go) => setTimeout(go, 50));
    console.log(Math.round(ageMs()));
  })();`;

/** Prints the total proportional set size (PSS) of all processes, which counts shared memory once. */
const MEMORY = `
  const { readdirSync, readFileSync } = require("node:fs");
  const pids = readdirSync("/proc").filter((name) => /^[0-9]+$/.test(name) && name !== String(process.pid));
  const ofProcess = (pid) => Number(/^Pss: *([0-9]+) kB/m.exec(readFileSync("/proc/" + pid + "/smaps_rollup", "utf8"))[1]);
  console.log(1024 * pids.map(ofProcess).reduce((sum, each) => sum + each, 0));`;

describe("kubernetes: the image with `dynamokv dev`", function () {
  this.timeout(180_000);
  const namespace = new TestNamespace("dev");

  before(() => namespace.create());

  after(() => namespace.delete());

  const inPod = (...command: string[]): Promise<string> =>
    namespace.kubectl(["exec", "kv", "--", ...command]);

  it("runs three nodes in one container in less than 600 MB", async () => {
    const securityContext = {
      allowPrivilegeEscalation: false,
      capabilities: { drop: ["ALL"] },
      runAsNonRoot: true,
      runAsUser: 1000,
      seccompProfile: { type: "RuntimeDefault" },
    };
    await namespace.apply({
      apiVersion: "v1",
      kind: "Pod",
      metadata: { name: "kv" },
      spec: { containers: [{ name: "kv", image: IMAGE, args: ["dev"], securityContext }] },
    });
    await namespace.kubectl(["wait", "pod/kv", "--for=condition=Ready", "--timeout=60s"], {
      timeoutMs: 70_000,
    });
    const firstPutMs = Number(await inPod("node", "-e", FIRST_PUT));
    expect(JSON.parse(await inPod("dynamokv", "ring", "show", "--output", "json")))
      .to.have.property("members")
      .of.length(3);
    expect(await inPod("dynamokv", "get", "carts", "eve")).to.equal("milk");
    // A quorum can serve before the command has seen all nodes ready.
    await until("the addresses are printed", 30_000, async () =>
      (await namespace.kubectl(["logs", "kv"])).includes("http://127.0.0.1:8081") ? true : undefined,
    );

    await inPod("dynamokv", "local", "stop", "node-2");
    expect(await inPod("dynamokv", "get", "carts", "eve")).to.equal("milk");
    await inPod("dynamokv", "local", "start", "node-2");

    await new Promise((resolve) => setTimeout(resolve, IDLE_MS));
    const bytes = Number(await inPod("node", "-e", MEMORY));
    process.stdout.write(
      `      first put ${(firstPutMs / 1000).toFixed(1)} s after start; ${(bytes / 1e6).toFixed(0)} MB when idle\n`,
    );
    expect(bytes).to.be.within(1, MAX_IDLE_BYTES);
  });
});
