import { randomInt } from "node:crypto";
import { createServer, type Server } from "node:net";

/** Below the ephemeral port ranges of Linux and macOS. */
const [FIRST_PORT, END_PORT] = [10_000, 30_000];
const BLOCK = 10;
const MAX_ATTEMPTS = 100;

/**
 * Finds an offset at which each of `bases` (multiples of ten) starts a block of ten free ports. No other test
 * process gets these blocks while this one runs, even while their nodes are stopped, because each block is
 * locked by a listening socket above END_PORT.
 */
export function reservePorts(bases: readonly number[]): number {
  const [minOffset, endOffset] = [FIRST_PORT - Math.min(...bases), END_PORT - Math.max(...bases)];
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    const offset = BLOCK * randomInt(minOffset / BLOCK, endOffset / BLOCK);
    const blocks = bases.map((base) => base + offset);
    const locks = blocks.map((block) => listen(END_PORT + (block - FIRST_PORT) / BLOCK));
    if (locks.every((lock) => lock.listening) && blocks.every(isFree)) return offset;
    for (const lock of locks) lock.close();
  }
  throw new Error(`found no free ports between ${FIRST_PORT} and ${END_PORT}`);
}

function isFree(block: number): boolean {
  const probes = Array.from({ length: BLOCK }, (_, i) => listen(block + i));
  const allListen = probes.every((probe) => probe.listening);
  for (const probe of probes) probe.close();
  return allListen;
}

/**
 * Without a host to resolve, Node.js binds synchronously, so tests know their ports when they are declared.
 */
function listen(port: number): Server {
  return createServer((socket) => socket.destroy())
    .on("error", () => undefined)
    .listen(port)
    .unref();
}
