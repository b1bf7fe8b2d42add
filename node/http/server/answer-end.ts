import type { ServerResponse } from "node:http";
import type { Socket } from "node:net";

/** One listener for each connection, however many answers wait on it. */
const waiting = new WeakMap<Socket, Set<() => void>>();

/**
 * Calls `over` once, when the answer has left or never will. Its own `close` is not enough. If it waits
 * behind another answer, Node does not tell it that the connection has closed.
 */
export function whenOver(response: ServerResponse, over: () => void): void {
  const { socket } = response.req;
  if (socket.destroyed) return over();
  const ends = waiting.get(socket) ?? watch(socket);
  const end = (): void => {
    if (ends.delete(end)) over();
  };
  ends.add(end);
  response.once("close", end);
}

function watch(socket: Socket): Set<() => void> {
  const ends = new Set<() => void>();
  waiting.set(socket, ends);
  socket.once("close", () => {
    for (const end of ends) end();
  });
  return ends;
}
