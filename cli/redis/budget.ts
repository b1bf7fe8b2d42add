import { MAX_KEY_BYTES } from "../../common/api/http.ts";
import { formatBytes } from "../../common/format.ts";
import { type Connection, SourceError } from "./connection.ts";
import type { Info } from "./info.ts";
import { bufferBytes, freeBytes, RESERVE } from "./room.ts";

/**
 * How much an import asks of one shard at a time. It follows the shard's free memory and its limits for clients. Where
 * CONFIG is refused, those limits show only in that the server closes the connection. All sizes are in bytes.
 */

const MAX_PIPELINE_BYTES = 2 ** 20;
/** This much fits in the buffer that every connection has. */
const MIN_PIPELINE_BYTES = 16 * 2 ** 10;
/** A pipeline takes at most this part of what is free, so that the application's writes and replies still fit. */
const SHARE = 0.25;

const FIRST_PAGE_KEYS = 8;
const MAX_PAGE_KEYS = 500;

export class ReadBudget {
  #pipelineBytes = MAX_PIPELINE_BYTES;
  /** `maxmemory-clients`. Beyond it, Redis disconnects its largest clients, which may be the application's. */
  #allClientsBytes = Infinity;
  /** The size of a value at which the connection was closed once, which can be chance. */
  #suspectBytes = Infinity;
  /** The size of a value at which it was closed again. */
  #unreadableBytes = Infinity;
  #pageKeys = FIRST_PAGE_KEYS;
  #longestName = MAX_KEY_BYTES;

  /** Reads the server's limits for clients, if it tells them. Rejects with a SourceError. */
  async configure(connection: Connection, info: Info): Promise<void> {
    const get = async (name: string): Promise<string> =>
      String((await connection.callIfAllowed<Buffer[]>("CONFIG", "GET", name))?.[1] ?? "");
    const [, hard, soft] = /normal (\d+) (\d+)/.exec(await get("client-output-buffer-limit")) ?? [];
    for (const limit of [hard, soft])
      this.#pipelineBytes = Math.min(this.#pipelineBytes, SHARE * (Number(limit) || Infinity));
    const allClients = await get("maxmemory-clients");
    const unit = allClients.endsWith("%") ? info.number("maxmemory") / 100 : 1;
    this.#allClientsBytes = Number.parseInt(allClients) * unit || Infinity;
  }

  /** The size of the replies to one pipeline. A larger value is read alone. */
  pipelineBytes(info: Info): number {
    // A server that is full is read only if it evicts nothing, and then small steps merely take longer.
    const free = Math.max(SHARE * freeBytes(info), RESERVE.toContinue / 2);
    return Math.max(MIN_PIPELINE_BYTES, Math.min(this.#pipelineBytes, free, SHARE * this.#clientsFree(info)));
  }

  /** The COUNT for the next SCAN. Nothing tells the length of names in advance, so the first pages are short. */
  pageKeys(info: Info): number {
    return Math.min(this.#pageKeys, Math.ceil(this.pipelineBytes(info) / this.#longestName));
  }

  notePage(names: readonly Buffer[]): void {
    for (const { length } of names) this.#longestName = Math.max(this.#longestName, length);
    this.#pageKeys = Math.min(this.#pageKeys + 8 * names.length, MAX_PAGE_KEYS);
  }

  /** Returns why the limits for clients do not let a value of this size be read, or undefined if they may. */
  refusal(bytes: number, info: Info): string | undefined {
    const value = (): string => `a value of ${formatBytes(bytes)}`;
    if (bytes >= this.#unreadableBytes)
      return `Redis closes the connection instead of sending ${value()}; raise its client-output-buffer-limit for normal clients, or its maxmemory-clients`;
    if (bytes > MIN_PIPELINE_BYTES && bufferBytes(bytes) > this.#clientsFree(info))
      return `Redis would disconnect clients to send ${value()}; raise its maxmemory-clients`;
    return undefined;
  }

  /**
   * Settles like `reply`. If the connection is closed instead, the next one asks for less.
   *
   * @param valueBytes the size of the value, if the request is for a single one
   */
  async watch<Reply>(reply: Promise<Reply>, valueBytes = 0): Promise<Reply> {
    try {
      const result = await reply;
      if (valueBytes >= this.#suspectBytes) this.#suspectBytes = Infinity;
      return result;
    } catch (error) {
      if (error instanceof SourceError && error.isDisconnect) this.#noteDisconnect(valueBytes);
      throw error;
    }
  }

  #noteDisconnect(valueBytes: number): void {
    if (valueBytes <= MIN_PIPELINE_BYTES) this.#pipelineBytes /= 4;
    else if (valueBytes < this.#suspectBytes) this.#suspectBytes = valueBytes;
    else this.#unreadableBytes = valueBytes;
  }

  #clientsFree(info: Info): number {
    return this.#allClientsBytes - info.number("mem_clients_normal");
  }
}
