import { expect } from "chai";
import { eventually } from "../until.ts";
import { sendJson } from "../api/json-requests.ts";
import { expectCode, type LocalClusterHarness } from "./local-cluster-harness.ts";

/** Runs `dynamokv bucket set BUCKET --changes RETENTION`, and waits until all `size` nodes have heard of it. */
export async function setChangeRetention(
  harness: LocalClusterHarness,
  size: number,
  [bucket, retention]: readonly [bucket: string, retention: string],
): Promise<void> {
  expectCode(await harness.cli(size, ["bucket", "set", bucket, "--changes", retention]), 0);
  for (const node of harness.nodes(size))
    await eventually(async () => {
      const { status } = await sendJson(node, "GET", `changes/${bucket}`);
      expect(status).to.equal(retention === "none" ? 409 : 200);
    });
}
