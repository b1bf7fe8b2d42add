import { join } from "node:path";
import { adminTokenFrom } from "../../cli/secrets.ts";
import { describeBadAdminInput } from "../unit/node/http/admin/admin-input.ts";
import { describeBadInput } from "../unit/node/http/bad-input-catalog.ts";
import type { RawTarget } from "../unit/node/http/raw-http.ts";
import { ValidatingClient } from "./validating-client.ts";
import { exerciseAdminApi, exerciseClientApi } from "./openapi-requests.ts";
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

  it("responses to valid requests match the OpenAPI documents field by field", async () => {
    const node = harness.nodes(1)[0]!;
    await exerciseClientApi(await ValidatingClient.create(`http://${node.client}`));
    const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
    await exerciseAdminApi(await ValidatingClient.create(`http://${node.admin}`, headers));
  });

  describeBadInput(() => target);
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
