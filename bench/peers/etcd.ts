import { join } from "node:path";
import type { Peer } from "./peer.ts";

const MEMBERS = [1, 2, 3] as const;
const clientUrl = (member: number): string => `http://127.0.0.1:2237${member}`;
const peerUrl = (member: number): string => `http://127.0.0.1:2238${member}`;

export const etcd: Peer = {
  name: "etcd",
  client: "etcd",
  settings: "defaults with a quota of 8 GiB; 3 members, linearizable gets",
  endpoints: MEMBERS.map((member) => `127.0.0.1:2237${member}`),
  // It is compiled ahead of time.
  warmupFactor: 0.2,
  servers: (installDir, directory) =>
    MEMBERS.map((member) => ({
      dataDir: join(directory, `etcd-${member}`),
      command: [
        join(installDir, "etcd"),
        `--name=${member}`,
        "--data-dir=data",
        `--listen-client-urls=${clientUrl(member)}`,
        `--advertise-client-urls=${clientUrl(member)}`,
        `--listen-peer-urls=${peerUrl(member)}`,
        `--initial-advertise-peer-urls=${peerUrl(member)}`,
        `--initial-cluster=${MEMBERS.map((other) => `${other}=${peerUrl(other)}`).join(",")}`,
        // With the default quota of 2 GiB, etcd would reject writes before a long run ends.
        "--quota-backend-bytes=8589934592",
      ],
    })),
};
