import type { Priority } from "../../../../../node/core/ports/transport.ts";
import type { FrameSink } from "../../../../../node/core/rpc/frames.ts";

/** Records what a frame reader decodes. */
export class RecordingSink implements FrameSink {
  readonly messages: { readonly priority: Priority; readonly bytes: Uint8Array }[] = [];
  onMessage: () => void = () => {};
  readonly #log: string[] = [];

  /**
   * One line per frame, in order: `<priority> hex:…`, `ping hex:…`, `pong hex:…`, `closing <reason>` or
   * `cluster <id>`. A long payload is abbreviated to its length and checksum.
   */
  log(): string[] {
    return this.#log;
  }

  message(priority: Priority, bytes: Uint8Array): void {
    this.messages.push({ priority, bytes });
    this.#log.push(`${priority} ${formatBytes(bytes)}`);
    this.onMessage();
  }

  ping(token: Uint8Array): void {
    this.#log.push(`ping ${formatBytes(token)}`);
  }

  pong(token: Uint8Array): void {
    this.#log.push(`pong ${formatBytes(token)}`);
  }

  closing(reason: string): void {
    this.#log.push(`closing ${reason}`);
  }

  cluster(clusterId: string): void {
    this.#log.push(`cluster ${clusterId}`);
  }
}

function formatBytes(bytes: Uint8Array): string {
  if (bytes.length <= 64) return `hex:${Buffer.from(bytes).toString("hex")}`;
  let sum = 0;
  for (const byte of bytes) sum = (sum * 31 + byte) >>> 0;
  return `${bytes.length} bytes, sum ${sum}`;
}
