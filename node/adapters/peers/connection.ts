import type { Socket } from "node:net";
import { MalformedBytes } from "../../core/codec/bytes.ts";
import type { NodeId } from "../../core/node-id.ts";
import type { Lane } from "../../core/ports/transport.ts";
import {
  FRAME,
  FrameQueue,
  FrameReader,
  type FrameSink,
  linkFrame,
  MAX_MESSAGE_BYTES,
} from "../../core/rpc/frames.ts";
import type { Hello } from "../../core/rpc/handshake.ts";
import { lingeringClose, linkFailure } from "./handshake.ts";

/**
 * One open connection to a peer: a queue of messages before the socket, and a frame reader behind it.
 * Intuition: the socket is fed a little at a time (maxSocketBytes). Control messages cannot overtake what the
 * socket holds, and no window counts that memory.
 * Invariant: after `closed` was called, nothing more is delivered.
 */
export interface PeerLinkOptions {
  readonly socket: Socket;
  /** The hello that the peer has proven. */
  readonly peer: Hello;
  readonly dialled: boolean;
  readonly limits: PeerLimits;
  message(lane: Lane, bytes: Uint8Array): void;
  pong(roundTripMs: number): void;
  /** The peer has joined the cluster with this id. */
  cluster(link: PeerLink, clusterId: string): void;
  /** Called once. */
  closed(link: PeerLink, reason: string): void;
}

/** Ticks in one ping interval. Silence is counted in ticks. */
export const TICKS_PER_PING = 4;

export class PeerLink implements FrameSink {
  readonly peer: Hello;
  readonly dialled: boolean;
  /** True while the transport has this link on its list of links to flush. */
  dirty = false;
  readonly #options: PeerLinkOptions;
  readonly #socket: Socket;
  readonly #queue: FrameQueue;
  readonly #reader: FrameReader;
  readonly #maxSilentTicks: number;
  #open = true;
  #bytesReceived = 0;
  #bytesAtTick = 0;
  #silentTicks = 0;
  #ticks = 0;
  #pingSentMs: number | undefined;
  #challenge: { ticksLeft: number; readonly alive: () => void } | undefined;

  constructor(options: PeerLinkOptions) {
    const { socket, peer, limits } = options;
    this.#options = options;
    this.#socket = socket;
    this.peer = peer;
    this.dialled = options.dialled;
    const maxMessageBytes = Math.min(limits.maxMessageBytes, peer.maxMessageBytes);
    this.#queue = new FrameQueue({ ...limits, maxMessageBytes }, Buffer.allocUnsafe);
    this.#reader = new FrameReader(this, limits.maxMessageBytes);
    this.#maxSilentTicks = Math.ceil((limits.silenceMs * TICKS_PER_PING) / limits.pingIntervalMs);
    socket.on("data", (chunk) => this.receive(chunk));
    socket.on("drain", () => this.flush());
    socket.on("error", (error) => this.#end(linkFailure(error)));
    socket.on("close", () => this.#end("the connection was closed"));
  }

  get queuedBytes(): number {
    return this.#queue.queuedBytes;
  }

  get remote(): string {
    return `${this.#socket.remoteAddress ?? "?"}:${this.#socket.remotePort ?? 0}`;
  }

  /** Only queues the message. The transport calls flush() once for all messages of an event loop turn. */
  offer(message: Uint8Array, lane: Lane): boolean {
    return this.#open && this.#queue.offer(message, lane);
  }

  flush(): void {
    const socket = this.#socket;
    while (this.#open && socket.writableLength < this.#options.limits.maxSocketBytes) {
      const pieces = this.#queue.take();
      if (pieces.length === 0) return;
      if (pieces.length === 1) {
        socket.write(pieces[0]!);
        continue;
      }
      socket.cork();
      for (const piece of pieces) socket.write(piece);
      socket.uncork();
    }
  }

  receive(chunk: Uint8Array): void {
    this.#bytesReceived += chunk.length;
    try {
      this.#reader.push(chunk);
    } catch (error) {
      if (!(error instanceof MalformedBytes)) throw error;
      this.close(`bytes that break the protocol: ${error.message}`);
    }
  }

  /**
   * Called TICKS_PER_PING times in a ping interval. Silence is counted in ticks, not read from a clock. When
   * a process continues after it was stopped for a while, it gets one tick. Before the next tick it reads
   * what its peers have sent.
   */
  tick(): void {
    if (!this.#open) return;
    const heard = this.#bytesReceived !== this.#bytesAtTick;
    this.#bytesAtTick = this.#bytesReceived;
    this.#silentTicks = heard ? 0 : this.#silentTicks + 1;
    if (this.#challenge !== undefined) this.#judgeChallenge(heard, this.#challenge);
    if (this.#silentTicks >= this.#maxSilentTicks) {
      this.close(`no byte from the peer for ${this.#options.limits.silenceMs} ms`);
    } else if (this.#ticks++ % TICKS_PER_PING === 0) {
      this.#ping();
    }
  }

  /**
   * Another connection claims this peer's place. If the peer sends a byte within two ping intervals, calls
   * `alive`. Otherwise closes this link.
   */
  challenge(alive: () => void): void {
    this.#challenge ??= { ticksLeft: 2 * TICKS_PER_PING, alive };
    this.#bytesAtTick = this.#bytesReceived;
    this.#ping();
  }

  tellCluster(clusterId: string): void {
    this.#queue.offerLinkFrame(linkFrame(FRAME.cluster, new TextEncoder().encode(clusterId)));
    this.flush();
  }

  /** Tells the peer the reason, drops what is queued, and closes. */
  close(reason: string): void {
    if (!this.#open) return;
    this.#open = false;
    this.#reader.stop();
    lingeringClose(this.#socket, linkFrame(FRAME.closing, new TextEncoder().encode(reason.slice(0, 512))));
    this.#options.closed(this, reason);
  }

  message(lane: Lane, bytes: Uint8Array): void {
    this.#options.message(lane, bytes);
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
    this.#end(`the peer closed: ${reason}`);
  }

  cluster(clusterId: string): void {
    this.#options.cluster(this, clusterId);
  }

  /** Only the first unanswered ping is timed. Later ones show the other side that this node is alive. */
  #ping(): void {
    this.#pingSentMs ??= performance.now();
    this.#queue.offerLinkFrame(linkFrame(FRAME.ping, Uint8Array.of(1)));
    this.flush();
  }

  #judgeChallenge(heard: boolean, challenge: { ticksLeft: number; alive: () => void }): void {
    if (heard) {
      this.#challenge = undefined;
      challenge.alive();
    } else if (--challenge.ticksLeft === 0) {
      this.close("another process claims this peer's place, and this connection is silent");
    }
  }

  #end(reason: string): void {
    if (!this.#open) return;
    this.#open = false;
    this.#reader.stop();
    this.#socket.destroy();
    this.#options.closed(this, reason);
  }
}

/** Counted since the process started, one set for each peer. Plain numbers: every message changes them. */
export interface PeerCounters {
  messagesSent: number;
  bytesSent: number;
  messagesReceived: number;
  bytesReceived: number;
  /** Messages that `send` refused. "Window full" includes messages that are too long for the peer. */
  refusedNotConnected: number;
  refusedWindowFull: number;
  /** Foreground connections made so far. */
  connects: number;
  disconnects: number;
  /** Last round trip of a ping; undefined before the first. */
  pingMs: number | undefined;
}

export interface TransportCounters {
  /** Connections to the peer port that have not proven themselves yet. */
  readonly strangers: number;
  /** Handshakes that failed, by refusal code or by "garbage", "timeout" or "closed". */
  readonly handshakesFailed: ReadonlyMap<string, number>;
  readonly peers: readonly (PeerCounters & {
    readonly id: NodeId;
    readonly connected: boolean;
    /** Bytes that wait in this node's memory for the peer's two connections. */
    readonly queuedBytes: number;
  })[];
}

export function newPeerCounters(): PeerCounters {
  return {
    messagesSent: 0,
    bytesSent: 0,
    messagesReceived: 0,
    bytesReceived: 0,
    refusedNotConnected: 0,
    refusedWindowFull: 0,
    connects: 0,
    disconnects: 0,
    pingMs: undefined,
  };
}

/** Bounds of the peer links. When one is reached, a counter or a log line shows it. */
export interface PeerLimits {
  /** Bytes queued to one peer on one connection, for each class: small and long messages. */
  readonly windowBytes: number;
  readonly controlWindowBytes: number;
  /** Bytes handed to the socket that the kernel has not taken yet. Control messages cannot overtake them. */
  readonly maxSocketBytes: number;
  readonly maxMessageBytes: number;
  /** From the first packet to the accepted proof, including the dial. */
  readonly handshakeMs: number;
  /** An inbound connection must send its first byte within this time. A peer sends it at once. */
  readonly firstByteMs: number;
  /** Inbound connections that have not proven themselves. Includes refused ones that still read why. */
  readonly maxStrangers: number;
  /** What one of them may send. */
  readonly maxStrangerBytes: number;
  /** Peers that said hello and are not forgotten yet, connected or not. */
  readonly maxPeers: number;
  /** If a node is not a member and was not connected for this long, it is forgotten and no longer dialled. */
  readonly forgetAfterMs: number;
  /** Addresses that are dialled. */
  readonly maxAddresses: number;
  readonly pingIntervalMs: number;
  /** A connection that receives no byte for this long is closed. */
  readonly silenceMs: number;
  readonly minBackoffMs: number;
  readonly maxBackoffMs: number;
  /** How often the names among the seeds are looked up again. */
  readonly resolveIntervalMs: number;
}

export const defaultPeerLimits: PeerLimits = {
  windowBytes: 16 * 1024 * 1024,
  controlWindowBytes: 4 * 1024 * 1024,
  maxSocketBytes: 256 * 1024,
  maxMessageBytes: MAX_MESSAGE_BYTES,
  handshakeMs: 3_000,
  firstByteMs: 250,
  maxStrangers: 1_024,
  maxStrangerBytes: 16 * 1024,
  maxPeers: 1_024,
  forgetAfterMs: 60 * 60_000,
  maxAddresses: 2_048,
  pingIntervalMs: 1_000,
  silenceMs: 5_000,
  minBackoffMs: 100,
  maxBackoffMs: 5_000,
  resolveIntervalMs: 5_000,
};
