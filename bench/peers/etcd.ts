import { join } from "node:path";
import type { Peer } from "./peer.ts";

const clientUrl = (host: string): string => `http://${host}:22379`;
const peerUrl = (host: string): string => `http://${host}:22380`;

export const etcd = (hosts: readonly string[]): Peer => ({
  name: "etcd",
  client: "etcd",
  settings: `defaults with a quota of 8 GiB; ${hosts.length} members, linearizable gets`,
  endpoints: hosts.map((host) => new URL(clientUrl(host)).host),
  servers: (installDir, directory) =>
    hosts.map((host) => ({
      dataDir: join(directory, `etcd-${host}`),
      command: [
        join(installDir, "etcd"),
        `--name=${host}`,
        "--data-dir=data",
        `--listen-client-urls=${clientUrl(host)}`,
        `--advertise-client-urls=${clientUrl(host)}`,
        `--listen-peer-urls=${peerUrl(host)}`,
        `--initial-advertise-peer-urls=${peerUrl(host)}`,
        `--initial-cluster=${hosts.map((other) => `${other}=${peerUrl(other)}`).join(",")}`,
        // With the default quota of 2 GiB, etcd would reject writes before a long run ends.
        "--quota-backend-bytes=8589934592",
      ],
    })),
});

/** Whether the member on this host is the leader. */
export async function isEtcdLeader(host: string): Promise<boolean> {
  const response = await fetch(`${clientUrl(host)}/metrics`, { signal: AbortSignal.timeout(5_000) });
  return /^etcd_server_is_leader 1$/m.test(await response.text());
}
