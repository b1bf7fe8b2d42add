/** Runs the skaffold commands from docs/contributing/testing.md#debugging. */
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";

import { projectFile, requireEnv } from "../support/kubectl/installed-operator.ts";
import { kubectl, run } from "../support/kubectl/kubectl.ts";

const TIMEOUT_MS = 900_000;

function skaffold(...args: string[]): Promise<string> {
  return run("skaffold", [...args, "--interactive=false", "--update-check=false"], {
    timeoutMs: TIMEOUT_MS,
    directory: projectFile(""),
    env: { BUILDAH_OPTIONS: requireEnv("DYNAMOKV_TEST_BUILD_OPTIONS") },
  });
}

describe("skaffold.yaml", function () {
  this.timeout(TIMEOUT_MS);
  this.bail(true);

  it("has a default configuration that builds with Docker", async () => {
    expect(await skaffold("diagnose", "--yaml-only")).to.include("dockerfile: Dockerfile");
  });

  it("builds the image with buildah, and deploys the operator and a cluster that serves", async () => {
    const registry = requireEnv("DYNAMOKV_TEST_REGISTRY");
    await skaffold("run", "--profile", "buildah", "--default-repo", registry);
    const wait = ["wait", "--namespace=default", "dyn/demo", "--for=condition=Ready", "--timeout=300s"];
    await kubectl(wait, { timeoutMs: TIMEOUT_MS });
    const pod = JSON.parse(
      await kubectl(["get", "--namespace=default", "pod/demo-0", "-o", "json"]),
    ) as V1Pod;
    expect(pod.spec!.containers[0]!.image).to.include(`${registry}/dynamokv:`);
    await kubectl([
      "exec",
      "--namespace=default",
      "demo-0",
      "--",
      "dynamokv",
      "put",
      "greetings",
      "first",
      "hello",
    ]);
  });

  it("removes the operator again", async () => {
    await kubectl(["delete", "--namespace=default", "dyn/demo"]);
    await skaffold("delete");
    expect(await kubectl(["get", "deployments", "--namespace=dynamokv", "-o", "name"])).to.equal("");
  });
});
