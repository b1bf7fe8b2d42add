import { enterPrivateNetwork } from "../../test/support/private-network.ts";
import { runProgram } from "../generator.ts";
import type { ServerCommand } from "../servers.ts";

/**
 * Five hosts on a bridge, each a network namespace. Loopback addresses would not do, because a packet filter
 * could not tell which node of a peer has opened a connection.
 */

export const HOSTS = [1, 2, 3, 4, 5].map((n) => `10.0.0.${n}`);

const BRIDGE = `
  mount -t tmpfs none /run
  ip link add name bridge type bridge
  ip address add 10.0.0.254/24 dev bridge
  ip link set dev bridge up
  for host; do
    ip netns add $host
    ip link add name to-$host master bridge up type veth peer name eth0 netns $host
    ip -n $host address add $host/24 dev eth0
    ip -n $host link set dev eth0 up
    ip -n $host link set dev lo up
  done`;

/** Runs this program again in a private network, where this call returns. The outer process never does. */
export async function enterNetwork(): Promise<void> {
  await enterPrivateNetwork();
  await runProgram("sh", ["-ec", BRIDGE, "sh", ...HOSTS]);
}

/** Puts the first server on the first host, and so on. */
export const onHosts = (servers: readonly ServerCommand[]): ServerCommand[] =>
  servers.map(({ dataDir, command }, i) => ({
    dataDir,
    command: ["nsenter", `--net=/run/netns/${HOSTS[i]}`, ...command],
  }));

/** Silently drops all packets between these hosts and the others, but not those of clients. Returns the undo. */
export async function cutOff(hosts: readonly string[]): Promise<() => Promise<unknown>> {
  const nft = (script: (otherSide: string[]) => string): Promise<unknown> =>
    Promise.all(
      HOSTS.map((host) => {
        const otherSide = HOSTS.filter((other) => hosts.includes(other) !== hosts.includes(host));
        return runProgram("nsenter", [`--net=/run/netns/${host}`, "nft", script(otherSide)]);
      }),
    );
  await nft(
    (otherSide) => `add table ip cut; add chain ip cut arriving { type filter hook input priority 0; };
      add rule ip cut arriving ip saddr { ${otherSide.join(", ")} } drop`,
  );
  return () => nft(() => "delete table ip cut");
}
