import { fuzzSandbox } from "./hostile-scripts.ts";

describe("the Lua sandbox", () => {
  it("contains 5,000 random hostile scripts", () => fuzzSandbox(5_000)).timeout(600_000);
});
