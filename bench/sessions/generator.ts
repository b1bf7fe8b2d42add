/**
 * Reads or writes sessions in a closed loop, and prints one line of JSON. It speaks both protocols on bare
 * sockets, so that no server has a cheaper client than another one.
 *
 * Usage: generator.js http|redis|redis-synced PORT put|get PREFIX KEYS VALUE_BYTES CONNECTIONS SECONDS
 */
import { connect } from "node:net";
import type { GeneratorLine } from "../load.ts";

const [protocolName, port, mode, prefix, ...numbers] = process.argv.slice(2);
const [keys = 0, valueBytes = 0, connections = 0, seconds = 0] = numbers.map(Number);
const VALUE = "v".repeat(valueBytes);
const SILENT_MS_MAX = 10_000;

interface Protocol {
  get(key: string): string;
  put(key: string): string;
  /** Undefined while a part of the answer is missing. */
  isGood(answer: string): boolean | undefined;
}

const http: Protocol = {
  get: (key) => `GET /v1/kv/redis.1/${key} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n`,
  put: (key) =>
    `PUT /v1/kv/redis.1/${key}?ttl_s=1800&max_age_s=3600 HTTP/1.1\r\nHost: 127.0.0.1\r\n` +
    `Content-Type: application/octet-stream\r\nContent-Length: ${valueBytes}\r\n\r\n${VALUE}`,
  isGood: (answer) => {
    const headEnd = answer.indexOf("\r\n\r\n");
    const bodyBytes = Number(/content-length: (\d+)/i.exec(answer)?.[1] ?? 0);
    return headEnd < 0 || answer.length < headEnd + 4 + bodyBytes
      ? undefined
      : answer.startsWith("HTTP/1.1 2");
  },
};

/** `behindPut` goes out together with each SET. */
function redis(behindPut: string, stored: string): Protocol {
  const good = mode === "get" ? `$${valueBytes}\r\n${VALUE}\r\n` : stored;
  return {
    get: (key) => command("GET", key),
    put: (key) => command("SET", key, VALUE, "EX", "1800") + behindPut,
    isGood: (answer) => {
      // One replica is enough, and two are as good.
      if (answer === good || answer.replace(":2\r\n", ":1\r\n") === good) return true;
      return good.startsWith(answer) ? undefined : false;
    },
  };
}

function command(...words: string[]): string {
  return `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join("")}`;
}

const PROTOCOLS: Readonly<Record<string, Protocol>> = {
  http,
  redis: redis("", "+OK\r\n"),
  "redis-synced": redis(command("WAITAOF", "1", "1", "5000"), "+OK\r\n*2\r\n:1\r\n:1\r\n"),
};

const protocol = PROTOCOLS[protocolName!]!;
const startMs = performance.now();
const tookMs: number[] = [];
let bad = 0;
let written = 0;

function loop(done: () => void, fail: (error: Error) => void): void {
  const socket = connect({ host: "127.0.0.1", port: Number(port), noDelay: true }, ask);
  let answer = "";
  let askedMs = 0;
  function ask(): void {
    answer = "";
    askedMs = performance.now();
    if (askedMs > startMs + seconds * 1_000) socket.destroy();
    else if (mode === "get") socket.write(protocol.get(`${prefix}-${1 + Math.floor(Math.random() * keys)}`));
    else socket.write(protocol.put(`${prefix}-${++written}`));
  }
  socket.on("error", fail).on("close", done);
  socket.on("end", () => socket.destroy(new Error(`port ${port} has closed a connection`)));
  socket.setTimeout(SILENT_MS_MAX, () => socket.destroy(new Error(`port ${port} does not answer`)));
  socket.on("data", (piece) => {
    answer += piece.toString("latin1");
    const isGood = protocol.isGood(answer);
    if (isGood === undefined) return;
    if (!isGood) bad += 1;
    tookMs.push(performance.now() - askedMs);
    ask();
  });
}

await Promise.all(Array.from({ length: connections }, () => new Promise<void>(loop)));
const durationUs = (performance.now() - startMs) * 1_000;
const sorted = Float64Array.from(tookMs).sort();
const us = (share: number): number => sorted[Math.floor(sorted.length * share)]! * 1_000;
const quantiles = { p50Us: us(0.5), p99Us: us(0.99), p999Us: us(0.999) };
const line: GeneratorLine = {
  requests: sorted.length,
  durationUs,
  bad,
  socketErrors: 0,
  written,
  ...quantiles,
};
console.log(JSON.stringify(line));
