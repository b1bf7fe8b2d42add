import { execFileSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { expect } from "chai";
import { corruptValues } from "../support/real/corrupt-values.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { PYTHON } from "./python-runner.ts";

const PROGRAM = `
import sys
from dynamokv import DynamoClient, DynamoError

def drain(call):
    count = 0
    try:
        for _ in call():
            count += 1
    except DynamoError as error:
        print(count, error.code)

with DynamoClient([sys.argv[1]], timeout=30) as client:
    items = client.items("mail", "ada")
    with items.watch_range() as watch:
        print(next(iter(watch)).unreadable)
    with client.changes("mail") as feed:
        print(next(page for page in feed if page.unreadable or not page.more).unreadable)
    print(*client.keys("mail"))
    drain(lambda: client.keys("mail", include_items=True))
    drain(lambda: client.entries("mail"))
    drain(items.range)
    drain(lambda: [items.delete_range(all=True)])
    drain(items.keys)
`;

describe("the Python client, if the only copy of an item is corrupt", () => {
  const harness = new LocalClusterHarness();
  after(() => harness.remove());

  it("counts it on pages, and raises key_lost at the end of an iteration", async () => {
    const node = harness.nodes(1)[0]!;
    expectCode(await harness.up("--nodes", "1"), 0);
    for (const command of [
      "bucket set mail --changes 1h",
      "put mail ada kept",
      "put mail ada kept --sort 1",
      "put mail ada doomed --sort 2",
    ])
      expectCode(await harness.cli(1, command.split(" ")), 0);
    expectCode(await harness.local("down"), 0);
    corruptValues(node.dataDir, ["doomed"]);
    expectCode(await harness.up("--nodes", "1"), 0);

    const cwd = fileURLToPath(new URL("../../client/python", import.meta.url));
    const out = execFileSync(PYTHON, ["-B", "-c", PROGRAM, `http://${node.client}`], {
      cwd,
      encoding: "utf8",
    });
    expect(out.trim().split("\n")).to.deep.equal([
      "1",
      "1",
      "ada",
      ...[1, 1, 1, 0, 0].map((count) => `${count} key_lost`),
    ]);
  });
});
