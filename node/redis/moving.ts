import type { Socket } from "node:net";
import { encodePush, type Reply } from "./reply.ts";

/**
 * Before a planned stop, a node sends its clients away by the message MOVING. A client then connects again,
 * and awaits its last answers on the old connection. So it loses no call.
 */
export interface Leaving {
  /** From when on clients are told. */
  readonly fromMs: number;
  /** Until when they should be gone. */
  readonly untilMs: number;
}

/** Load balancers get this share of the time to notice. Otherwise they would send the clients back. */
const NOTICE_SHARE = 2 / 5;
/** A client that comes back nevertheless is told again. But it must have finished its last move. */
const SETTLE_MS = 1_000;
const SILENT_MS_MAX = 2_000;
/** The time that a client is given to leave a node that does not stop. */
export const LEAVE_MS = 5_000;

/** The node has just become unready, and stops in `serveMs`. */
export function leavingBeforeStop(nowMs: number, serveMs: number): Leaving {
  return { fromMs: nowMs + serveMs * NOTICE_SHARE, untilMs: nowMs + serveMs };
}

/** `askedMs`: when the client asked for such messages. */
export function isTimeToMove({ fromMs }: Leaving, askedMs: number, nowMs: number): boolean {
  return nowMs >= Math.max(fromMs, askedMs + SETTLE_MS);
}

/** Clients ignore a `number` that they have just seen, also from another node. They keep the `address`. */
export function movingMessage(number: number, leftMs: number, address: string): readonly Reply[] {
  return [Buffer.from("MOVING"), number, Math.max(1, Math.round(leftMs / 1_000)), Buffer.from(address)];
}

/**
 * Once node-redis 6.4 has moved, it cannot recover from a lost connection. It connects again, never sends its
 * first command, and its application hangs for ever. Only another move frees it. So a client that says
 * nothing gets MOVING, and its connection is closed: no other client can take the message for an answer.
 */
export function sendAwayIfSilent(stream: Socket, message: () => readonly Reply[]): void {
  let isSilent = true;
  const sendAway = (): void => {
    if (!isSilent || !stream.writable) return;
    stream.pause();
    stream.end(encodePush(message()).join(""), "latin1", () => stream.destroy());
  };
  // After a stall of this node, timers run before sockets are read.
  const timer = setTimeout(() => setImmediate(sendAway), SILENT_MS_MAX).unref();
  const forget = (): void => {
    isSilent = false;
    clearTimeout(timer);
  };
  stream.once("data", forget).once("close", forget);
}
