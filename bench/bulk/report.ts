import { describeRun, formatInteger, markdownTable } from "../report.ts";

/** The result of the bulk benchmark, and its table. */

export interface BulkResult {
  readonly date: string;
  readonly machine: string;
  readonly nodeVersion: string;
  /** The commit that was measured. */
  readonly version: string;
  readonly keys: number;
  readonly requestsPerSecond: number;
  readonly operations: readonly OperationResult[];
}

export interface OperationResult {
  readonly title: string;
  /** How many it has copied. */
  readonly keys: number;
  readonly seconds: number;
  /** Of the backup, or of one node's data directory afterwards. */
  readonly diskBytes: number;
  /** The client requests that were sent during the operation, if any. */
  readonly clients?: { succeeded: number; failed: number; p50Ms: number; p99Ms: number } | undefined;
}

const formatSeconds = (seconds: number): string =>
  seconds < 10 ? seconds.toFixed(1) : formatInteger(seconds);

export function bulkReport(result: BulkResult): string {
  const rows = result.operations.map(({ title, keys, seconds, diskBytes, clients }) => [
    title,
    formatSeconds(seconds),
    ...(keys === 0 ? ["", ""] : [keys, keys / seconds].map(formatInteger)),
    formatInteger(diskBytes / 2 ** 20),
    ...(clients === undefined
      ? ["no clients", ""]
      : [
          formatInteger(clients.p99Ms),
          [clients.failed, clients.failed + clients.succeeded].map(formatInteger).join(" of "),
        ]),
  ]);
  return [
    markdownTable(
      ["Operation", "Seconds", "Keys copied", "Keys/s", "Disk, MiB", "Client p99, ms", "Failed requests"],
      rows,
      1,
    ),
    "",
    describeRun(result),
    `It ran once, on Node.js ${result.nodeVersion}, and stored ${formatInteger(result.keys)} keys with random values of 1 KiB. Clients sent ${result.requestsPerSecond} ` +
      "requests per second to two nodes, half gets and half overwrites.",
  ].join("\n");
}
