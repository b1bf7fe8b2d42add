import { spawn } from "node:child_process";
import { logTail, runningPid } from "../../cli/local/process.ts";
import { CLI_MAIN, expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

/** With N=3, one node of four does not own a given key, and has to forward its requests. */
const NODES = 4;

const harness = new LocalClusterHarness();
let started: Promise<unknown> | undefined;

// Mocha has no hook for the end of a worker. This shell waits until its stdin closes, however the process ends.
const CLEAN_UP = 'cat; "$0" "$1" local wipe --dir "$2"; rm -rf "$2"';
spawn("sh", ["-c", CLEAN_UP, process.execPath, CLI_MAIN, harness.directory], {
  detached: true,
  stdio: ["pipe", "ignore", "ignore"],
}).unref();

/**
 * Gives the enclosing `describe` a cluster of four nodes (N=3, R=2, W=2), which all files in this process use
 * one after another. So a file keeps to its own buckets, users and file names, expects other data beside
 * them, and neither stops a node nor restricts anonymous access.
 */
export function useSharedCluster(): LocalClusterHarness {
  before("start the shared cluster", async () => {
    await (started ??= harness.up("--nodes", String(NODES)).then((run) => expectCode(run, 0)));
  });
  after("all nodes of the shared cluster are still running", async () => {
    for (const node of harness.nodes(NODES))
      if ((await runningPid(node)) === undefined)
        throw new Error(`${node.name} has exited:\n${logTail(node, 20)}`);
  });
  return harness;
}
