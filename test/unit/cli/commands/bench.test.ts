import { expect } from "chai";
import { cli } from "../../../support/clients/run-cli.ts";

describe("dynamokv bench", () => {
  it("requires confirmation for a remote cluster", async () => {
    const { code, err } = await cli(["bench", "--endpoint", "kv.example:8080"]);
    expect(code).to.equal(2);
    expect(err).to.include("--yes");
  });
});
