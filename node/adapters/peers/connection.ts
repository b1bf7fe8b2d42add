import type { Socket } from "node:net";
import { MalformedBytes } from "../../core/codec/bytes.ts";
import type { NodeId } from "../../core/node-id.ts";
import type { Priority } from "../../core/ports/transport.ts";
import {
  FRAME,
  FrameQueue,
  FrameReader,
  type FrameSink,
  linkFrame,
  MAX_MESSAGE_BYTES,
} from "../../core/rpc/frames.ts";
import type { Hello } from "../../core/rpc/handshake.ts";
import { lingeringClose, describeLinkError } from "./handshake.ts";

/**
 * An established connection to a peer, with a send queue in front of the socket and a frame reader behind it.
 *
 * The socket is fed only maxSocketBytes at a time, because control messages cannot overtake data that the
 * socket has buffered and no flow-control window accounts for that memory.
 *
 * Invariant: nothing is delivered after `closed` has been called.
 */
export interface PeerLinkOptions {
  readonly socket: Socket;
  /** The peer's authenticated hello. */
  readonly peer: Hello;
  readonly dialed: boolean;
  readonly limits: PeerLimits;
  message(priority: Priority, bytes: Uint8Array): void;
  pong(roundTripMs: number): void;
  /** Called when the peer announces that it has joined a cluster. */
  cluster(link: PeerLink, clusterId: string): void;
  /** Called exactly once. */
  closed(link: PeerLink, reason: string): void;
}

/** Ticks per ping interval. The idle timeout is counted in ticks. */
export const TICKS_PER_PING = 4;

export class PeerLink implements FrameSink {
  readonly peer: Hello;
  readonly dialed: boolean;
  /** Whether the transport has scheduled this link for a flush. */
  dirty = false;
  readonly #options: PeerLinkOptions;
  readonly #socket: Socket;
  readonly #queue: FrameQueue;
  readonly #reader: FrameReader;
  readonly #maxIdleTicks: number;
  #open = true;
  #bytesReceived = 0;
  #bytesAtTick = 0;
  #idleTicks = 0;
  #ticks = 0;
  #pingSentMs: number | undefined;
  #challenge: { ticksRemaining: number; readonly onAlive: () => void } | undefined;

  constructor(options: PeerLinkOptions) {
    const { socket, peer, limits } = options;
    this.#options = options;
    this.#socket = socket;
    this.peer = peer;
    this.dialed = options.dialed;
    const maxMessageBytes = Math.min(limits.maxMessageBytes, peer.maxMessageBytes);
    this.#queue = new FrameQueue({ ...limits, maxMessageBytes }, Buffer.allocUnsafe);
    this.#reader = new FrameReader(this, limits.maxMessageBytes);
    this.#maxIdleTicks = Math.ceil((limits.idleTimeoutMs * TICKS_PER_PING) / limits.pingIntervalMs);
    socket.on("data", (chunk: Buffer) => this.receive(chunk));
    socket.on("drain", () => this.flush());
    socket.on("error", (error) => this.#destroy(describeLinkError(error)));
    socket.on("close", () => this.#destroy("connection closed"));
  }

  get queuedBytes(): number {
    return this.#queue.queuedBytes;
  }

  get remote(): string {
    return `${this.#socket.remoteAddress ?? "?"}:${this.#socket.remotePort ?? 0}`;
  }

  /** Only queues the message. The transport calls flush() once per event loop iteration. */
  offer(message: Uint8Array, priority: Priority): boolean {
    return this.#open && this.#queue.offer(message, priority);
  }

  flush(): void {
    const socket = this.#socket;
    while (this.#open && socket.writableLength < this.#options.limits.maxSocketBytes) {
      const chunks = this.#queue.take();
      if (chunks.length === 0) return;
      if (chunks.length === 1) {
        socket.write(chunks[0]!);
        continue;
      }
      socket.cork();
      for (const chunk of chunks) socket.write(chunk);
      socket.uncork();
    }
  }

  receive(chunk: Uint8Array): void {
    this.#bytesReceived += chunk.length;
    try {
      this.#reader.push(chunk);
    } catch (error) {
      if (!(error instanceof MalformedBytes)) throw error;
      this.close(`protocol violation: ${error.message}`);
    }
  }

  /**
   * Called TICKS_PER_PING times per ping interval. Idle time is counted in ticks rather than read from a
   * clock, so a process that resumes after a pause gets only one tick and reads what its peers sent before
   * the next.
   */
  tick(): void {
    if (!this.#open) return;
    const hasReceived = this.#bytesReceived !== this.#bytesAtTick;
    this.#bytesAtTick = this.#bytesReceived;
    this.#idleTicks = hasReceived ? 0 : this.#idleTicks + 1;
    if (this.#challenge !== undefined) this.#checkChallenge(hasReceived, this.#challenge);
    if (this.#idleTicks >= this.#maxIdleTicks) {
      this.close(`nothing received from the peer for ${this.#options.limits.idleTimeoutMs} ms`);
    } else if (this.#ticks++ % TICKS_PER_PING === 0) {
      this.#ping();
    }
  }

  /**
   * Checks that the peer is alive, because another connection claims its identity. Calls `onAlive` if
   * anything arrives within two ping intervals, and closes this link otherwise.
   */
  challenge(onAlive: () => void): void {
    this.#challenge ??= { ticksRemaining: 2 * TICKS_PER_PING, onAlive };
    this.#bytesAtTick = this.#bytesReceived;
    this.#ping();
  }

  announceCluster(clusterId: string): void {
    this.#queue.offerLinkFrame(linkFrame(FRAME.cluster, new TextEncoder().encode(clusterId)));
    this.flush();
  }

  /** Sends the reason to the peer, discards queued messages and closes the link. */
  close(reason: string): void {
    if (!this.#open) return;
    this.#open = false;
    this.#reader.stop();
    lingeringClose(this.#socket, linkFrame(FRAME.closing, new TextEncoder().encode(reason.slice(0, 512))));
    this.#options.closed(this, reason);
  }

  message(priority: Priority, bytes: Uint8Array): void {
    this.#options.message(priority, bytes);
  }

  ping(token: Uint8Array): void {
    this.#queue.offerLinkFrame(linkFrame(FRAME.pong, token));
    this.flush();
  }

  pong(): void {
    if (this.#pingSentMs === undefined) return;
    this.#options.pong(performance.now() - this.#pingSentMs);
    this.#pingSentMs = undefined;
  }

  closing(reason: string): void {
    this.#destroy(`closed by the peer: ${reason}`);
  }

  cluster(clusterId: string): void {
    this.#options.cluster(this, clusterId);
  }

  /** Only the oldest outstanding ping is timed. Later ones just serve as keepalives. */
  #ping(): void {
    this.#pingSentMs ??= performance.now();
    this.#queue.offerLinkFrame(linkFrame(FRAME.ping, Uint8Array.of(1)));
    this.flush();
  }

  #checkChallenge(hasReceived: boolean, challenge: { ticksRemaining: number; onAlive: () => void }): void {
    if (hasReceived) {
      this.#challenge = undefined;
      challenge.onAlive();
    } else if (--challenge.ticksRemaining === 0) {
      this.close("connection is unresponsive and another process claims this peer's identity");
    }
  }

  #destroy(reason: string): void {
    if (!this.#open) return;
    this.#open = false;
    this.#reader.stop();
    this.#socket.destroy();
    this.#options.closed(this, reason);
  }
}

/** Per-peer counters since the process started. Plain numbers, because every message updates them. */
export interface PeerCounters {
  messagesSent: number;
  bytesSent: number;
  messagesReceived: number;
  bytesReceived: number;
  /** Messages that `send` rejected. "Window full" includes messages that exceed the peer's size limit. */
  rejectedNotConnected: number;
  rejectedWindowFull: number;
  /** Foreground connections established. */
  connects: number;
  disconnects: number;
  /** Round-trip time of the last ping. Undefined before the first. */
  pingMs: number | undefined;
}

export interface TransportCounters {
  /** Inbound connections that have not authenticated yet. */
  readonly unauthenticated: number;
  /** Failed handshakes, by rejection code or by "garbage", "timeout" or "closed". */
  readonly handshakesFailed: ReadonlyMap<string, number>;
  readonly peers: readonly (PeerCounters & {
    readonly id: NodeId;
    readonly connected: boolean;
    /** Bytes queued in memory for the peer's two connections. */
    readonly queuedBytes: number;
  })[];
}

export function newPeerCounters(): PeerCounters {
  return {
    messagesSent: 0,
    bytesSent: 0,
    messagesReceived: 0,
    bytesReceived: 0,
    rejectedNotConnected: 0,
    rejectedWindowFull: 0,
    connects: 0,
    disconnects: 0,
    pingMs: undefined,
  };
}

/** Limits on peer connections. Reaching one is visible in a counter or the log. */
export interface PeerLimits {
  /** Maximum bytes queued per connection, for small and for large messages separately. */
  readonly windowBytes: number;
  readonly controlWindowBytes: number;
  /**
   * Maximum bytes written to the socket but not yet to the kernel. Control messages cannot overtake these.
   */
  readonly maxSocketBytes: number;
  readonly maxMessageBytes: number;
  /** Timeout from the first packet until the proof is accepted, including the dial. */
  readonly handshakeMs: number;
  /** An inbound connection must send its first byte within this time. A real peer sends it immediately. */
  readonly firstByteMs: number;
  /**
   * Maximum unauthenticated inbound connections, including rejected ones that are still reading the reason.
   */
  readonly maxUnauthenticated: number;
  /** Maximum bytes that an unauthenticated connection may send. */
  readonly maxUnauthenticatedBytes: number;
  /** Maximum known peers, whether connected or not. */
  readonly maxPeers: number;
  /** A non-member that has been disconnected for this long is evicted and no longer dialed. */
  readonly evictAfterMs: number;
  readonly maxAddresses: number;
  readonly pingIntervalMs: number;
  /** A connection that receives nothing for this long is closed. */
  readonly idleTimeoutMs: number;
  readonly minBackoffMs: number;
  readonly maxBackoffMs: number;
  /** How often seed host names are resolved again. */
  readonly resolveIntervalMs: number;
}

export const defaultPeerLimits: PeerLimits = {
  windowBytes: 16 * 1024 * 1024,
  controlWindowBytes: 4 * 1024 * 1024,
  maxSocketBytes: 256 * 1024,
  maxMessageBytes: MAX_MESSAGE_BYTES,
  handshakeMs: 3_000,
  firstByteMs: 250,
  maxUnauthenticated: 1_024,
  maxUnauthenticatedBytes: 16 * 1024,
  maxPeers: 1_024,
  evictAfterMs: 60 * 60_000,
  maxAddresses: 2_048,
  pingIntervalMs: 1_000,
  idleTimeoutMs: 5_000,
  minBackoffMs: 100,
  maxBackoffMs: 5_000,
  resolveIntervalMs: 5_000,
};

/**
 * The timeouts of a node with this `timeoutScale`. The ping interval is scaled too, so that the idle timeout keeps its
 * number of ticks. A peer with a shorter idle timeout does not disconnect, because it still gets responses to its own
 * pings.
 */
export function scaledPeerTimeouts(timeoutScale: number): Partial<PeerLimits> {
  return {
    handshakeMs: defaultPeerLimits.handshakeMs * timeoutScale,
    firstByteMs: defaultPeerLimits.firstByteMs * timeoutScale,
    pingIntervalMs: defaultPeerLimits.pingIntervalMs * timeoutScale,
    idleTimeoutMs: defaultPeerLimits.idleTimeoutMs * timeoutScale,
  };
}
