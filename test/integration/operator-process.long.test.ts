import { spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, mkdtempSync, openSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { expect } from "chai";
import { OPERATOR_ENV } from "../../operator/config.ts";
import { reservePorts } from "../support/real/free-ports.ts";

const MAIN = fileURLToPath(new URL("../../dist/operator/main.js", import.meta.url));

describe("the operator process", () => {
  it("keeps running while the log's disk is full and counts the dropped lines", async () => {
    const scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-operator-"));
    const [health, closedPort] = [reservePorts([0]), 2];
    const kubeConfig = path.join(scratch, "config");
    writeFileSync(kubeConfig, JSON.stringify(makeKubeConfig(`http://127.0.0.1:${closedPort}`)));
    // macOS has no /dev/full, but writes to a read-only descriptor fail too.
    const full = process.platform === "linux" ? openSync("/dev/full", "a") : openSync("/dev/null", "r");
    const operator = spawn(process.execPath, [MAIN], {
      stdio: ["ignore", full, full],
      env: {
        ...process.env,
        KUBECONFIG: kubeConfig,
        [OPERATOR_ENV.namespace]: "default",
        [OPERATOR_ENV.image]: "dynamokv",
        [OPERATOR_ENV.healthPort]: String(health),
      },
    });
    closeSync(full);
    try {
      // The operator logs two lines: that it has started, and that the API server is unreachable.
      for (let dropped = 0; dropped < 2; await pause(50)) {
        expect(operator.exitCode).to.equal(null);
        const metrics = await fetchText(`http://127.0.0.1:${health}/metrics`);
        dropped = Number(/^dynamokv_log_lines_dropped_total (\d+)$/m.exec(metrics)?.[1] ?? 0);
      }
      expect(await fetchText(`http://127.0.0.1:${health}/livez`)).to.equal("ok\n");
    } finally {
      const exit = once(operator, "exit");
      if (operator.exitCode === null && operator.kill("SIGKILL")) await exit;
      rmSync(scratch, { recursive: true });
    }
  });
});

/** Returns an empty string if the server is not listening yet. */
function fetchText(url: string): Promise<string> {
  return fetch(url).then(
    (response) => response.text(),
    () => "",
  );
}

function makeKubeConfig(server: string): unknown {
  return {
    apiVersion: "v1",
    kind: "Config",
    "current-context": "nobody",
    contexts: [{ name: "nobody", context: { cluster: "nobody", user: "nobody" } }],
    clusters: [{ name: "nobody", cluster: { server } }],
    users: [{ name: "nobody", user: {} }],
  };
}
