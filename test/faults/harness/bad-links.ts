import { execFileSync } from "node:child_process";
import { connect, createServer, type Socket } from "node:net";
import { assertPrivateNetwork } from "../../support/private-network.ts";
import { type FaultNode, PORTS } from "../../support/real/fault-node.ts";
import type { Heal } from "./fault.ts";
import { runNft } from "../../support/real/packet-filter.ts";

/** Links between nodes that work, but badly. Clients connect from 127.0.0.1, so they are not affected. */
const NODES = "127.0.1.0/24";
const PROXY_PORT = 7_081;

/** Drops this share of the packets to and from the node. */
export async function losePackets({ host }: FaultNode, percent: number): Promise<Heal> {
  const drop = `numgen random mod 100 < ${percent} drop`;
  await runNft(`table ip loss {
    chain arriving {
      type filter hook input priority 0;
      ip saddr ${host} ip daddr ${NODES} ${drop}
      ip saddr ${NODES} ip daddr ${host} ${drop}
    }
  }\n`);
  return () => runNft("delete table ip loss\n");
}

/** Queues the packets to and from the node behind one link of this bandwidth. */
export function limitBandwidth({ host }: FaultNode, kilobitsPerSecond: number): Heal {
  assertPrivateNetwork();
  const tc = (command: string): void => void execFileSync("tc", command.split(" "));
  tc("qdisc add dev lo root handle 1: htb");
  tc(`class add dev lo parent 1: classid 1:1 htb rate ${kilobitsPerSecond}kbit`);
  for (const match of [`src ${host}/32 match ip dst ${NODES}`, `src ${NODES} match ip dst ${host}/32`])
    tc(`filter add dev lo parent 1: protocol ip u32 match ip ${match} flowid 1:1`);
  return () => Promise.resolve(tc("qdisc del dev lo root"));
}

/**
 * Diverts new connections between the zones through a proxy in this process, which delays their data.
 * @param roundTripMs called for each new connection, with the indexes of its two zones
 */
export async function separateZones(
  zones: readonly (readonly FaultNode[])[],
  roundTripMs: (from: number, to: number) => number,
): Promise<Heal> {
  const hostsOf = (nodes: readonly FaultNode[]): string => `{ ${nodes.map(({ host }) => host).join(", ")} }`;
  const zoneOf = (address?: string): number =>
    zones.findIndex((zone) => zone.some(({ host }) => host === address));
  const relay = (from: Socket, to: Socket, delayMs: number): void => {
    // Timers of equal duration fire in order.
    const later = (action: () => unknown): void => void setTimeout(action, delayMs);
    from.setNoDelay();
    from.on("data", (bytes) => later(() => to.write(bytes)));
    from.on("error", () => undefined).on("close", () => later(() => to.destroy()));
  };
  const servers = zones.flat().map(({ host }) =>
    createServer((caller) => {
      const callee = connect({ host, port: PORTS.peer, localAddress: "127.0.0.1" });
      const delayMs = roundTripMs(zoneOf(caller.remoteAddress), zoneOf(host)) / 2;
      relay(caller, callee, delayMs);
      relay(callee, caller, delayMs);
    }).listen(PROXY_PORT, host),
  );
  const rules = zones.flatMap((zone) => {
    const others = hostsOf(zones.filter((each) => each !== zone).flat());
    return zone.map(
      ({ host }) =>
        `ip saddr ${others} ip daddr ${host} tcp dport ${PORTS.peer} dnat to ${host}:${PROXY_PORT}`,
    );
  });
  await runNft(
    `table ip zones {\nchain leaving {\ntype nat hook output priority -100;\n${rules.join("\n")}\n}\n}\n`,
  );
  return async () => {
    await runNft("delete table ip zones\n");
    for (const server of servers) server.close();
  };
}
