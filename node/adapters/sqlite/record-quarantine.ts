import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { QuarantinedRecords } from "../../../common/api/admin.ts";
import type { Log } from "../../../common/log.ts";
import { percentEncode, toHex, tryDecode } from "../../core/codec/bytes.ts";
import { type CoreError, coreError } from "../../core/errors.ts";
import type { StoreClient } from "../../core/storage/client.ts";
import { decodeRecordKey } from "../../core/storage/rows.ts";
import type { RawRow } from "../../core/storage/undecodable.ts";
import { toClientName } from "../../core/version/item-name.ts";
import { syncDirectory } from "../sync.ts";
import { quarantineName } from "./data-dir.ts";

/**
 * Moves the undecodable records that the store has found (core/storage/undecodable.ts) into the files of a new quarantine
 * directory. After an error, each record is still in its database or in a synced file.
 */
export async function quarantineRecords(
  store: Pick<StoreClient, "quarantineUndecodable">,
  dataDir: string,
  log: Log,
): Promise<QuarantinedRecords | CoreError<"storage_failed">> {
  const directory = `${quarantineName(Date.now())}-undecodable`;
  const records: QuarantinedRecords["records"][number][] = [];
  const save = async ({ database, position, record }: RawRow): Promise<void> => {
    const [file, key] = [`${directory}/${database}-${toHex(position)}`, describeKey(record)];
    await mkdir(join(dataDir, directory), { recursive: true });
    await writeFile(join(dataDir, file), record, { flush: true });
    for (const path of [join(dataDir, directory), dataDir]) syncDirectory(path);
    log({ level: "warn", event: "record_quarantined", message: `saved an undecodable record as ${file}` });
    records.push({ file, ...(key !== undefined && { key }) });
  };
  const result = await store.quarantineUndecodable(save).catch((error: NodeJS.ErrnoException) => {
    if (error.syscall === undefined) throw error;
    return coreError("storage_failed", error.message);
  });
  if (result.kind === "ok") return { records };
  return coreError(
    "storage_failed",
    `could not quarantine all records: ${result.message}. None is lost, so retry`,
  );
}

/** The key of a record as it appears in a URL, or undefined if not even that can be decoded. */
function describeKey(record: Uint8Array): string | undefined {
  const name = tryDecode(() => toClientName(decodeRecordKey(record)));
  return name && [name.bucket, name.key, ...(name.sort ? [name.sort] : [])].map(percentEncode).join("/");
}
