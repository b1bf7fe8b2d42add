import { formatInteger, markdownTable } from "../report.ts";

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
  readonly keys: number;
  readonly seconds: number;
  /** The client requests that were sent during the operation. */
  readonly clients: {
    readonly succeeded: number;
    readonly failed: number;
    readonly p50Ms: number;
    readonly p99Ms: number;
  };
}

export function bulkReport(result: BulkResult): string {
  const rows = result.operations.map(({ title, keys, seconds, clients }) => [
    title,
    keys === 0 ? "" : formatInteger(keys / seconds),
    ...[clients.p50Ms, clients.p99Ms, clients.failed].map(formatInteger),
  ]);
  return [
    markdownTable(
      ["Operation", "Keys per second", "Client p50, ms", "Client p99, ms", "Failed requests"],
      rows,
      1,
    ),
    "",
    `- Measured on ${result.date} with Node.js ${result.nodeVersion} on ${result.machine}.`,
    `- DynamoKV \`${result.version}\` with ${formatInteger(result.keys)} keys of 1 KiB, beside ` +
      `${result.requestsPerSecond} client requests per second.`,
  ].join("\n");
}
