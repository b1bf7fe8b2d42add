import { randomBytes, randomUUID } from "node:crypto";
import { once } from "node:events";
import { connect, type Socket } from "node:net";
import type { TLSSocket } from "node:tls";
import type { LogLine } from "../../../common/log.ts";
import type { PeerAddress } from "../../../node/adapters/peers/dialer.ts";
import { dialTls } from "../../../node/adapters/peers/handshake.ts";
import {
  type PeerTransport,
  type PeerTransportOptions,
  startPeerTransport,
} from "../../../node/adapters/peers/transport.ts";
import { ClusterSecret } from "../../../node/adapters/secret.ts";
import { formatHostAndPort } from "../../../node/config/values.ts";
import { type NodeId, parseNodeId } from "../../../node/core/node-id.ts";
import type { Priority, PeerEvent } from "../../../node/core/ports/transport.ts";
import { until } from "../until.ts";

/** A real transport on loopback, with a record of everything that it reported. Stopped after each test. */
export interface TestNode {
  readonly id: NodeId;
  readonly transport: PeerTransport;
  readonly address: string;
  readonly events: PeerEvent[];
  readonly messages: { from: NodeId; bytes: Uint8Array; priority: Priority }[];
  readonly lines: LogLine[];
}

const running: PeerTransport[] = [];
const sockets: Socket[] = [];

export function makeSecret(fill: number, id = 1): ClusterSecret {
  return new ClusterSecret([{ id, bytes: new Uint8Array(32).fill(fill), retiredMs: undefined }], () =>
    Date.now(),
  );
}

/** Shorter timeouts than in production, so that faults are detected within a second. */
export const SHORT_TIMEOUTS = {
  pingIntervalMs: 100,
  idleTimeoutMs: 600,
  minBackoffMs: 20,
  maxBackoffMs: 200,
};

/**
 * Longer timeouts than in production, because both sides of a handshake run in this process, which may stall.
 */
const LONG_TIMEOUTS = { firstByteMs: 60_000, handshakeMs: 60_000 };

export async function startNode(options: Partial<PeerTransportOptions> = {}): Promise<TestNode> {
  const id = options.self ?? newNodeId();
  const lines: TestNode["lines"] = [];
  const transport = await startPeerTransport({
    self: id,
    name: `node-${id.slice(0, 4)}`,
    incarnation: randomBytes(8).toString("hex"),
    zone: "zone-a",
    version: "0.0.0-test",
    listen: { host: "127.0.0.1", port: 0 },
    seeds: [],
    secret: makeSecret(7),
    clusterId: () => "",
    isMember: () => false,
    log: (line) => lines.push(line),
    audit: { authenticationFailed: () => undefined },
    ...options,
    limits: { ...SHORT_TIMEOUTS, ...LONG_TIMEOUTS, ...options.limits },
  });
  running.push(transport);
  const events: PeerEvent[] = [];
  const messages: TestNode["messages"] = [];
  transport.onPeer((event) => events.push(event));
  transport.onMessage((from, bytes, priority) => messages.push({ from, bytes, priority }));
  return { id, transport, address: formatHostAndPort(transport.listening), events, messages, lines };
}

export function newNodeId(): NodeId {
  return parseNodeId(randomUUID());
}

/** Returns two IDs in ascending order. */
export function twoNodeIds(): [NodeId, NodeId] {
  const [a, b] = [newNodeId(), newNodeId()];
  return a < b ? [a, b] : [b, a];
}

export async function startPair(options: Partial<PeerTransportOptions> = {}): Promise<[TestNode, TestNode]> {
  const first = await startNode(options);
  const second = await startNode({ ...options, seeds: [first.address] });
  await openBulk(first, second);
  await openBulk(second, first);
  return [first, second];
}

/** Waits until a message gets through on the bulk connection, then discards it. */
async function openBulk(from: TestNode, to: TestNode): Promise<void> {
  await until("bulk is open", () => from.transport.send(to.id, Uint8Array.of(0), "bulk"));
  await until("the probe arrived", () => to.messages.length > 0);
  to.messages.length = 0;
}

interface OpenSocket<Kind extends Socket> {
  readonly socket: Kind;
  readonly received: () => Buffer;
}

/** Opens a plain TCP connection, as a client without the secret would. */
export async function openSocket(address: PeerAddress): Promise<OpenSocket<Socket>> {
  const open = watch(connect({ ...address, noDelay: true }));
  await once(open.socket, "connect");
  return open;
}

/** Opens a TLS connection with the secret, leaving the handshake protocol to the test. */
export async function openTls(address: PeerAddress, secret = makeSecret(7)): Promise<OpenSocket<TLSSocket>> {
  const open = watch(dialTls(address, secret));
  await once(open.socket, "secureConnect");
  return open;
}

function watch<Kind extends Socket>(socket: Kind): OpenSocket<Kind> {
  sockets.push(socket);
  const chunks: Buffer[] = [];
  socket.on("data", (chunk: Buffer) => chunks.push(chunk));
  socket.on("error", () => {});
  return { socket, received: () => Buffer.concat(chunks) };
}

export async function stopAll(): Promise<void> {
  for (const socket of sockets.splice(0)) socket.destroy();
  await Promise.all(running.splice(0).map((transport) => transport.close()));
}
