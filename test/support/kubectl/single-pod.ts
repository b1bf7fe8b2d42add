#!/usr/bin/env node
/**
 * Stands in for kubectl in front of one real node, for the three calls of `kubectl dynamokv CLUSTER console`. `exec` runs
 * the real CLI with this process's environment, and `port-forward` leads to the loopback port in POD_CONSOLE_PORT.
 */
import { spawnSync } from "node:child_process";
import { type AddressInfo, connect, createServer } from "node:net";
import { pipeline } from "node:stream";
import { fileURLToPath } from "node:url";
import { CONSOLE_PORT } from "../../../common/api/deployment.ts";

const POD = "demo-0";
const CLI = fileURLToPath(new URL("../../../dist/cli/main.js", import.meta.url));

const args = process.argv.slice(2);
const call = args.join(" ");
if (call.startsWith("get pods ")) {
  console.log(`True ${POD}`);
} else if (call.startsWith(`exec ${POD} --container node -- dynamokv `)) {
  const cliArgs = args.slice(args.indexOf("dynamokv") + 1);
  process.exitCode = spawnSync(process.execPath, [CLI, ...cliArgs], { stdio: "inherit" }).status ?? 1;
} else if (call === `port-forward ${POD} :${CONSOLE_PORT}`) {
  const server = createServer((socket) => {
    const pod = connect(Number(process.env["POD_CONSOLE_PORT"]), "127.0.0.1");
    // A browser may reset its connections, which ends only that stream.
    pipeline(socket, pod, socket, () => undefined);
  }).listen(0, "127.0.0.1", () => {
    console.log(`Forwarding from 127.0.0.1:${(server.address() as AddressInfo).port} -> ${CONSOLE_PORT}`);
  });
} else {
  throw new Error(`unexpected call: kubectl ${call}`);
}
