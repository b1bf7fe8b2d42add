import type { Connection } from "./connection.ts";

/** A server's reply to INFO. Managed servers omit some fields. */

export interface Database {
  readonly number: number;
  /** Includes keys that have expired, but are not yet removed. */
  readonly keys: number;
  /** How many of the keys have a TTL. */
  readonly expiringKeys: number;
  /** Whether some hash has a field with a TTL. */
  readonly hasFieldTtls: boolean;
}

export class Info {
  /** The server's host and port. */
  readonly server: string;
  /** Those that have keys. */
  readonly databases: readonly Database[];
  readonly #text: string;

  /** Rejects with a SourceError. */
  static async read(connection: Connection): Promise<Info> {
    return new Info(connection.name, String(await connection.call("INFO")));
  }

  private constructor(server: string, text: string) {
    this.server = server;
    this.#text = text;
    this.databases = [...text.matchAll(/^db(\d+):keys=(\d+)(?:,expires=(\d+))?.*/gm)].map(
      ([line, number, keys, expiringKeys = keys]) => ({
        number: Number(number),
        keys: Number(keys),
        expiringKeys: Number(expiringKeys),
        // The second name is Valkey's.
        hasFieldTtls: /(?:subexpiry|volatile_items)=[1-9]/.test(line),
      }),
    );
  }

  get isCluster(): boolean {
    return this.number("cluster_enabled") === 1;
  }

  get isReplica(): boolean {
    return this.text("role") === "slave";
  }

  /** Returns undefined if the database has no keys. */
  database(number: number): Database | undefined {
    return this.databases.find((each) => each.number === number);
  }

  text(field: string): string | undefined {
    return new RegExp(`^${field}:(.*)`, "m").exec(this.#text)?.[1];
  }

  /** Returns 0 if the field is missing. */
  number(field: string): number {
    return Number(this.text(field) ?? 0);
  }
}
