import { execFile } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { until } from "../until.ts";
import { type FaultNode, PORTS } from "./fault-node.ts";
import { runNft } from "./packet-filter.ts";

/** A write that must not run gives no signal, so allow it this long to do harm. */
const LATE_WRITE_MS = 500;

/**
 * Discards the packets to a node's HTTP client ports during `action`, or only those over `aboveBytes`. Resolves when the
 * kernel has resent all that it holds for that node, including for sockets that are closed.
 */
export async function losePackets(
  node: FaultNode,
  action: () => Promise<unknown>,
  aboveBytes = 0,
): Promise<void> {
  await runNft(`table ip clients {
    chain arriving {
      type filter hook input priority 0
      ip daddr ${node.host} tcp dport { ${PORTS.client}, ${PORTS.tlsClient} } meta length > ${aboveBytes} drop
    }
  }\n`);
  try {
    await action();
  } finally {
    await runNft("delete table ip clients\n");
  }
  await until(async () => (await sendQueues(node)).every(({ bytes }) => bytes === 0));
  await sleep(LATE_WRITE_MS);
}

/** The unacknowledged bytes of each connection to a node's HTTP client ports. A closed socket has no process. */
export async function sendQueues({
  client,
  tlsClient,
}: FaultNode): Promise<{ bytes: number; pids: number[] }[]> {
  const { stdout } = await promisify(execFile)("ss", ["-Htnp", `dst ${client} or dst ${tlsClient}`]);
  return (stdout.match(/.+/g) ?? []).map((line) => ({
    bytes: Number(line.split(/\s+/)[2]),
    pids: (line.match(/(?<=pid=)\d+/g) ?? []).map(Number),
  }));
}
