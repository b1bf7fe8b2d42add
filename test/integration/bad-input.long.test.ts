import { join } from "node:path";
import { adminTokenFrom } from "../../cli/secrets.ts";
import { describeBadAdminInput } from "../support/api/admin-input.ts";
import { describeBadInput } from "../support/api/bad-input-catalog.ts";
import type { RawTarget } from "../support/api/raw-http.ts";
import { useSharedCluster } from "./shared-cluster.ts";

describe("cluster: bad input", () => {
  const harness = useSharedCluster();
  let target: RawTarget;
  let admin: RawTarget;
  let token: string;

  before(async () => {
    const node = harness.nodes(1)[0]!;
    target = targetAt(node.client);
    admin = targetAt(node.admin);
    token = await adminTokenFrom(join(harness.directory, "cluster-secret"));
  });

  describeBadInput(() => target, { detectsStalls: true });
  describe("on the admin port", () =>
    describeBadAdminInput(
      () => admin,
      () => token,
    ));
});

function targetAt(address: string): RawTarget {
  const [host, port] = address.split(":");
  return { host: host!, port: Number(port) };
}
