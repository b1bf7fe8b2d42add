import { join } from "node:path";
import { adminTokenFrom } from "../../cli/secrets.ts";
import { describeBadAdminInput } from "../unit/node/http/admin/admin-input.ts";
import { describeBadInput } from "../unit/node/http/bad-input-catalog.ts";
import type { RawTarget } from "../unit/node/http/raw-http.ts";
import { ValidatingClient } from "./validating-client.ts";
import { exerciseAdminApi, exerciseClientApi } from "./openapi-requests.ts";
import { expectCode, LocalClusterHarness } from "./local-cluster-harness.ts";

describe("cluster: bad input: N=3 W=2 R=2, three real nodes", () => {
  const harness = new LocalClusterHarness();
  let target: RawTarget;
  let admin: RawTarget;
  let token: string;

  before(async () => {
    expectCode(await harness.up(), 0);
    const node = harness.nodes(3)[0]!;
    target = targetAt(node.client);
    admin = targetAt(node.admin);
    token = await adminTokenFrom(join(harness.directory, "cluster-secret"));
  });

  after(() => harness.remove());

  it("responses to valid requests match the OpenAPI documents field by field", async () => {
    const node = harness.nodes(3)[0]!;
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
