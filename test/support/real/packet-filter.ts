import { spawn } from "node:child_process";
import { createServer, connect, type Server } from "node:net";
import { assertPrivateNetwork } from "../private-network.ts";

/**
 * Creates network partitions with nftables rules in the test's private network namespace, where each node has
 * its own address (127.0.1.i). A cut blocks one direction, so a complete partition needs two. The rules
 * filter incoming packets and also affect established connections. "drop" discards packets silently, and
 * "reject" responds with a TCP reset.
 *
 * Invariant: a cut counts only after probes have confirmed it. Every address tries to connect to every other
 * one, and the connections must be refused or time out exactly where the rules require it.
 */
export interface Cut {
  readonly from: readonly string[];
  readonly to: readonly string[];
}

export type CutMode = "drop" | "reject";

const PROBE_PORT = 6_999;
/** Loopback responds in well under a millisecond. The rest is a margin for a busy machine. */
const PROBE_MS = 400;
const OPEN_PROBE_MS = 5_000;
const RESET_TABLE = "table ip faults\ndelete table ip faults\n";

export class PacketFilter {
  readonly #hosts: readonly string[];
  readonly #servers: Server[] = [];

  /** @param hosts the addresses of the nodes */
  constructor(hosts: readonly string[]) {
    this.#hosts = hosts;
  }

  /** Starts dedicated servers for the probes, because the nodes may be dead or paused. */
  async open(): Promise<void> {
    assertPrivateNetwork();
    for (const host of this.#hosts) {
      const server = createServer((socket) => socket.on("error", () => undefined).end());
      await new Promise<void>((resolve, reject) => {
        server.once("error", reject).listen(PROBE_PORT, host, () => resolve());
      });
      this.#servers.push(server.unref());
    }
  }

  /** Replaces the current cuts. Throws if the probes do not confirm the new ones. */
  async cut(cuts: readonly Cut[], mode: CutMode): Promise<void> {
    await this.apply(cuts, mode);
    await this.#assertCut(cuts, mode);
  }

  /** Like `cut` without the probes, for a test that must act before the nodes notice and shows the cut itself. */
  async apply(cuts: readonly Cut[], mode: CutMode): Promise<void> {
    const verdict = mode === "drop" ? "drop" : "reject with tcp reset";
    const rules = cuts.map(
      ({ from, to }) =>
        `ip protocol tcp ip saddr { ${from.join(", ")} } ip daddr { ${to.join(", ")} } ${verdict}\n`,
    );
    // If both directions are cut, the resets that "reject" sends must still get through.
    const allowResets = mode === "reject" ? "tcp flags & rst == rst accept\n" : "";
    const chain = `chain arriving {\ntype filter hook input priority 0; policy accept;\n${allowResets}${rules.join("")}}\n`;
    await runNft(`${RESET_TABLE}table ip faults {\n${chain}}\n`);
  }

  /** Removes all cuts. Throws if an address is still unreachable. */
  async heal(): Promise<void> {
    await runNft(RESET_TABLE);
    await this.#assertCut([], "drop");
  }

  async close(): Promise<void> {
    for (const server of this.#servers) server.close();
    await runNft(RESET_TABLE);
  }

  /** A TCP handshake needs both directions, so both ends notice a one-way cut as a timeout or a reset. */
  async #assertCut(cuts: readonly Cut[], mode: CutMode): Promise<void> {
    const isCut = (from: string, to: string): boolean =>
      cuts.some((cut) => cut.from.includes(from) && cut.to.includes(to));
    const pairs = this.#hosts.flatMap((from) =>
      this.#hosts.filter((to) => to !== from).map((to) => ({ from, to })),
    );
    const mismatches = await Promise.all(
      pairs.map(async ({ from, to }) => {
        const blocked = isCut(from, to) || isCut(to, from);
        const result = await probe(from, to, blocked ? PROBE_MS : OPEN_PROBE_MS);
        // If only the return path is cut, the reset goes to the listener and the connecting side times out.
        const expected = !blocked ? "open" : mode === "reject" && isCut(from, to) ? "refused" : "timeout";
        return result === expected ? [] : [`${from} to ${to} is ${result} instead of ${expected}`];
      }),
    );
    if (mismatches.flat().length > 0)
      throw new Error(`the packet filter did not apply the requested cuts: ${mismatches.flat().join("; ")}`);
  }
}

function probe(from: string, to: string, timeoutMs: number): Promise<"open" | "timeout" | "refused"> {
  return new Promise((resolve) => {
    const socket = connect({ host: to, port: PROBE_PORT, localAddress: from });
    const finish = (result: "open" | "timeout" | "refused"): void => {
      clearTimeout(timer);
      socket.destroy();
      resolve(result);
    };
    const timer = setTimeout(() => finish("timeout"), timeoutMs);
    socket.once("connect", () => finish("open")).once("error", () => finish("refused"));
  });
}

/** Runs an nftables script in the test's private network namespace. */
export async function runNft(script: string): Promise<void> {
  assertPrivateNetwork();
  const child = spawn("nft", ["-f", "-"], { stdio: ["pipe", "ignore", "pipe"] });
  let stderr = "";
  child.stderr.on("data", (bytes: Buffer) => (stderr += bytes.toString()));
  child.stdin.end(script);
  const code = await new Promise<number | null>((resolve, reject) => {
    child.once("error", reject).once("close", resolve);
  });
  if (code !== 0) throw new Error(`nft exited with code ${code}: ${stderr.trim()}\n${script}`);
}

/** Returns the cuts for both directions between two groups. */
export function between(left: readonly string[], right: readonly string[]): Cut[] {
  return [
    { from: left, to: right },
    { from: right, to: left },
  ];
}
