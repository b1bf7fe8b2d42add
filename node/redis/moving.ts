import type { Reply } from "./reply.ts";

/**
 * Before a planned stop, a node sends its clients away by the message MOVING. A client then connects again,
 * and awaits its last answers on the old connection. So it loses no call.
 */
export interface Stop {
  /** When the node became unready. */
  readonly unreadyMs: number;
  /** How long it goes on serving from then on. */
  readonly serveMs: number;
}

/** Load balancers get this share of the time to notice. Otherwise they would send the clients back. */
const NOTICE_SHARE = 2 / 5;
/** A client that comes back nevertheless is told again. But it must have finished its last move. */
const SETTLE_MS = 500;

/** `askedMs`: when the client asked for such messages. */
export function isTimeToMove({ unreadyMs, serveMs }: Stop, askedMs: number, nowMs: number): boolean {
  return nowMs >= unreadyMs + serveMs * NOTICE_SHARE && mayMoveAgain(askedMs, nowMs);
}

export function mayMoveAgain(askedMs: number, nowMs: number): boolean {
  return nowMs >= askedMs + SETTLE_MS;
}

/** Clients ignore a `number` that they have just seen, also from another node. They keep the `address`. */
export function movingMessage(number: number, leftMs: number, address: string): readonly Reply[] {
  return [Buffer.from("MOVING"), number, Math.max(1, Math.round(leftMs / 1_000)), Buffer.from(address)];
}
