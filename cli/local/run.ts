import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { isatty } from "node:tty";
import { fileURLToPath } from "node:url";
import { CLI_ENV } from "../../common/api/deployment.ts";
import { localUp } from "./cluster.ts";
import { localEnvironment, localNode, localNodes } from "./layout.ts";
import { isPortFree, tryListen } from "./ports.ts";

/**
 * Runs a command against a temporary cluster of `size` nodes on free ports, and then deletes the cluster. Resolves
 * with the command's exit code, or as in a shell, with 128 plus the number of the signal that ended it.
 */
export async function localRun(command: readonly string[], size: number): Promise<number> {
  const portOffset = await reservePortOffset(size);
  const directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-run-"));
  // The reaper wipes the cluster when its stdin closes, which also happens if this process is killed, as by a CI timeout.
  const wipe = [process.execPath, CLI_MAIN, "local", "wipe", "--dir", directory];
  const script = 'read -r line; output=$("$@" 2>&1) || echo "$output" >&2';
  const reaper = spawn("/bin/sh", ["-c", script, "sh", ...wipe], {
    detached: true,
    stdio: ["pipe", "ignore", "inherit"],
  });
  const wiped = once(reaper, "exit");
  try {
    const nodes = await localUp({
      directory,
      nodes: size,
      portOffset,
      isForTests: true,
      progress: () => undefined,
    });
    return await runCommand(command, {
      ...process.env,
      ...localEnvironment(directory, nodes),
      [CLI_ENV.localDirectory]: directory,
      REDIS_URL: `redis://${nodes[0]!.redis}/0`,
      // These belong to a real cluster, and clients would prefer its binding to the variables above.
      SERVICE_BINDING_ROOT: undefined,
      [CLI_ENV.user]: undefined,
      [CLI_ENV.password]: undefined,
      [CLI_ENV.caFile]: undefined,
    });
  } finally {
    reaper.stdin.end();
    await wiped;
  }
}

const CLI_MAIN = fileURLToPath(new URL("../main.js", import.meta.url));

/** Less than 700 apart, the distance between Redis and peer ports, so that no two clusters share a port. */
const [FIRST_OFFSET, LAST_OFFSET] = [210, 890];

/**
 * Two concurrent runs would find the same ports free, because nodes take a moment to listen. So each first locks
 * its offset for as long as it lives, by listening on the peer port of a node 0.
 */
async function reservePortOffset(nodes: number): Promise<number> {
  for (let portOffset = FIRST_OFFSET; portOffset <= LAST_OFFSET; portOffset += 10) {
    const lock = (await tryListen(localNode("", 0, portOffset).peer))?.unref();
    if (lock === undefined) continue;
    const addresses = localNodes("", { nodes, portOffset }).flatMap(({ client, admin, peer, redis }) => [
      client,
      admin,
      peer,
      redis,
    ]);
    if ((await Promise.all(addresses.map(isPortFree))).every(Boolean)) return portOffset;
    lock.close();
  }
  throw new Error(
    `found no free ports at offsets ${FIRST_OFFSET} to ${LAST_OFFSET}; run fewer clusters at once`,
  );
}

function runCommand([file, ...args]: readonly string[], env: NodeJS.ProcessEnv): Promise<number> {
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const)
    process.on(signal, () => {
      // Do not forward a terminal's Ctrl-C. The command gets it anyway, and a second one makes test
      // runners skip their teardown.
      if (signal !== "SIGINT" || ![0, 1, 2].some(isatty)) child.kill(signal);
    });
  const child = spawn(file!, args, { env, stdio: "inherit" });
  return new Promise((resolve, reject) => {
    child.once("exit", (code, signal) => resolve(code ?? 128 + os.constants.signals[signal!]));
    child.once("error", (cause) =>
      reject(
        new Error(`cannot run "${file}" (${cause.message}); name an executable, then its arguments`, {
          cause,
        }),
      ),
    );
  });
}
