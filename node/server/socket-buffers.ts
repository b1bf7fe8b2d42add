import { readFile } from "node:fs/promises";
import { type Socket, SocketAddress } from "node:net";
import { endianness } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import type { Reservation } from "../core/memory-budget.ts";
import type { Admission } from "../core/requests/admission.ts";

/**
 * Counts large responses against the memory budget while they are in the kernel's socket buffers, which belong to a
 * container's memory. The kernel takes up to 4 MiB for each connection, whether or not its client reads.
 */

/** Less than this is part of what any connection may cost. */
export const LARGE_RESPONSE_BYTES = 32 * 1024;
const POLL_MS = 20;
/** Asking the kernel takes milliseconds, so it happens only this often, unless memory is short or this share is in doubt. */
const MEASURE = { everyMs: 1_000, budgetShare: 1 / 8 };

export interface Recipient {
  readonly socket: Socket;
  readonly user: string;
  /** When its last request arrived. Times are from `performance.now()`. */
  readonly lastActiveMs: number;
}

interface Unread {
  readonly address: string;
  reservation: Reservation | undefined;
  /** What the kernel last reported, and what has been written since. */
  measuredBytes: number;
  addedBytes: number;
  writtenMs: number;
  /** When the kernel last reported another amount. */
  progressMs: number;
}

interface SocketBuffersDeps<Kind> {
  readonly admission: Pick<Admission, "openReservation" | "budgetBytes" | "isUnderPressure">;
  /** Called after each measurement, for each client that has yet to read a large response. */
  readonly onUnread: (recipient: Kind, times: Pick<Unread, "writtenMs" | "progressMs">) => void;
}

export class SocketBuffers<Kind extends Recipient> {
  readonly #deps: SocketBuffersDeps<Kind>;
  readonly #unread = new Map<Kind, Unread>();
  #isWatching = false;

  constructor(deps: SocketBuffersDeps<Kind>) {
    this.#deps = deps;
  }

  /** Call this when the kernel has taken a large response. Its bytes count until they are sent, even after a close. */
  add(recipient: Kind, bytes: number): void {
    const { localPort, remoteAddress, remotePort } = recipient.socket;
    const nowMs = performance.now();
    const unread = this.#unread.get(recipient) ?? {
      address: `${localPort} ${remoteAddress?.split("%")[0]} ${remotePort}`,
      reservation: undefined,
      measuredBytes: 0,
      addedBytes: 0,
      writtenMs: nowMs,
      progressMs: nowMs,
    };
    this.#unread.set(recipient, unread);
    this.#charge(recipient, unread, unverifiedBytes(recipient, unread) + bytes);
    unread.writtenMs = nowMs;
    if (!this.#isWatching) void this.#watch();
  }

  /** Whether a large response may still be in the kernel. */
  has(recipient: Kind): boolean {
    return this.#unread.has(recipient);
  }

  /** Whether the kernel has reported one. */
  isBehind(recipient: Kind): boolean {
    return (this.#unread.get(recipient)?.measuredBytes ?? 0) > 0;
  }

  #charge({ user }: Kind, unread: Unread, addedBytes: number): void {
    unread.addedBytes = addedBytes;
    unread.reservation?.release();
    unread.reservation = this.#deps.admission.openReservation(user);
    unread.reservation.grow(unread.measuredBytes + addedBytes);
  }

  async #watch(): Promise<void> {
    this.#isWatching = true;
    for (let measuredMs = performance.now(); this.#unread.size > 0;) {
      await sleep(POLL_MS, undefined, { ref: false });
      let bytes = 0;
      for (const [recipient, unread] of this.#unread) {
        if (unverifiedBytes(recipient, unread) < unread.addedBytes) this.#charge(recipient, unread, 0);
        bytes += unread.addedBytes;
      }
      const { isUnderPressure, budgetBytes } = this.#deps.admission;
      const isDue = isUnderPressure || performance.now() - measuredMs > MEASURE.everyMs;
      if (!isDue && bytes < MEASURE.budgetShare * budgetBytes) continue;
      measuredMs = performance.now();
      this.#update(await readSendQueues(), measuredMs);
    }
    this.#isWatching = false;
  }

  #update(queues: ReadonlyMap<string, number>, measuredMs: number): void {
    for (const [recipient, unread] of this.#unread) {
      const bytes = queues.get(unread.address) ?? 0;
      const hasNewResponse = unread.writtenMs > measuredMs;
      if (bytes !== unread.measuredBytes || hasNewResponse) unread.progressMs = measuredMs;
      unread.measuredBytes = bytes;
      this.#charge(recipient, unread, hasNewResponse ? unread.addedBytes : 0);
      if (bytes > 0) this.#deps.onUnread(recipient, unread);
      if (bytes > 0 || hasNewResponse) continue;
      this.#unread.delete(recipient);
      if (recipient.socket.writableFinished) recipient.socket.destroy();
    }
  }
}

/** A client that has sent another request has presumably read its responses. The next measurement shows if it has not. */
const unverifiedBytes = ({ lastActiveMs }: Recipient, { writtenMs, addedBytes }: Unread): number =>
  lastActiveMs > writtenMs ? 0 : addedBytes;

/** A row of /proc/net/tcp, with the local port, the remote address and port, and a send queue that is not empty. */
const ROW = /: \w+:(\w{4}) (\w+):(\w{4}) \w\w (?!0{8})(\w{8}):/g;

/** The large send queues in bytes, by local port, remote address and remote port. Empty except on Linux. */
async function readSendQueues(): Promise<Map<string, number>> {
  const read = (name: string): Promise<string> => readFile(`/proc/net/${name}`, "latin1").catch(() => "");
  const table = (await read("tcp")) + (await read("tcp6"));
  const queues = new Map<string, number>();
  for (const [, ...fields] of table.matchAll(ROW)) {
    const [localPort, , remotePort, bytes] = fields.map((field) => Number.parseInt(field, 16));
    if (bytes! >= LARGE_RESPONSE_BYTES)
      queues.set(`${localPort} ${formatAddress(fields[1]!)} ${remotePort}`, bytes!);
  }
  return queues;
}

/** The kernel prints an address as words of 32 bits in its own byte order. */
function formatAddress(hex: string): string {
  const bytes = Buffer.from(hex, "hex");
  if (endianness() === "LE") bytes.swap32();
  if (bytes.length === 4) return bytes.join(".");
  return new SocketAddress({ family: "ipv6", address: bytes.toString("hex").match(/.{4}/g)!.join(":") })
    .address;
}
