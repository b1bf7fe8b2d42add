import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "chai";
import { projectRoot } from "../support/source-tree.ts";
import { useSharedCluster } from "./shared-cluster.ts";

describe("cluster: a node", () => {
  const [first] = useSharedCluster().nodes(1);

  it("exports every metric that the alerts and the dashboard use", async () => {
    const metrics = await (await fetch(`http://${first!.admin}/metrics`)).text();
    const files = ["alerts.yaml", "dashboard.json"].map((file) =>
      readFileSync(join(projectRoot(), "charts/dynamokv/files", file), "utf8"),
    );
    const used = files
      .join()
      .match(/\bdynamokv_(?!operator_|cluster_(?:condition|backup_|restore_point_))\w+/g)!;
    const missing = [...used, "dynamokv_nonexistent"].filter(
      (name) => !metrics.includes(`# TYPE ${name.replace(/_bucket$/, "")} `),
    );
    expect(missing).to.deep.equal(["dynamokv_nonexistent"]);
  });
});
