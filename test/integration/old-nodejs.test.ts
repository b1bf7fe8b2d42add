import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { expect } from "chai";

const NODE_MAIN = fileURLToPath(new URL("../../node/main.ts", import.meta.url));

describe("a node on an unsupported Node.js", () => {
  for (const version of ["24.24.0", "25.2.0"])
    it(`refuses to start on ${version}, and says what to install`, () => {
      const pretend = `Object.defineProperty(process.versions, "node", { value: "${version}" })`;
      const args = [`--import=data:text/javascript,${encodeURIComponent(pretend)}`, NODE_MAIN, "--help"];
      const { status, stderr } = spawnSync(process.execPath, args, { encoding: "utf8" });
      expect(stderr).to.contain(`cannot run on Node.js ${version}; install Node.js 26`);
      expect(status).to.equal(1);
    });
});
