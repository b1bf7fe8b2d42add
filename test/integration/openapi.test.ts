import { join } from "node:path";
import { adminTokenFrom } from "../../cli/secrets.ts";
import { setChangeRetention } from "../support/real/change-retention.ts";
import { ValidatingClient } from "./validating-client.ts";
import { exerciseAdminApi, exerciseClientApi } from "./openapi-requests.ts";
import { useSharedCluster } from "./shared-cluster.ts";

describe("cluster: every route", () => {
  const harness = useSharedCluster();

  it("responses to valid requests match the OpenAPI documents field by field", async () => {
    const node = harness.nodes(1)[0]!;
    await setChangeRetention(harness, 4, ["documented", "1m"]);
    await exerciseClientApi(await ValidatingClient.create(`http://${node.client}`));
    const token = await adminTokenFrom(join(harness.directory, "cluster-secret"));
    const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
    await exerciseAdminApi(await ValidatingClient.create(`http://${node.admin}`, headers));
  });
});
