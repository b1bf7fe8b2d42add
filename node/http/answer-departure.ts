import type { Socket } from "node:net";
import { connectionState } from "./request.ts";
import type { KvResponse } from "./responses.ts";

/**
 * Calls `gone` when this process no longer holds any part of an answer: the kernel has all of it, or its
 * connection is closed. Most answers are gone at once. If the client does not take the answer, its connection
 * is cut after `timeoutMs`. Otherwise a client that asks and does not read could hold this node's memory for
 * as long as it likes.
 */
export function whenGone(
  { socket, response }: { readonly socket: Socket; readonly response: KvResponse },
  timeoutMs: number,
  gone: () => void,
): void {
  if (socket.destroyed || (response.writableEnded && response.writableLength === 0)) {
    gone();
    return;
  }
  const { leaving } = connectionState(socket);
  const end = (): void => {
    clearTimeout(timer);
    if (leaving.delete(end)) gone();
  };
  const timer = setTimeout(() => socket.destroy(), timeoutMs).unref();
  leaving.set(end, performance.now());
  response.once("finish", end);
}
