import path from "node:path";
import { DynamoError } from "../../client/errors.ts";
import { type BackupPlace, DirectoryPlace } from "./storage.ts";

/**
 * Opens `s3://bucket/prefix` or a directory path, and throws DynamoError invalid_argument for anything else.
 * The S3 library is loaded on demand because it costs half a second and 60 MB.
 */
export async function openPlace(written: string): Promise<BackupPlace> {
  const s3 = /^s3:\/\/([^/]+)(?:\/(.*))?$/.exec(written);
  if (s3 !== null) {
    const { S3Place } = await import("./s3.ts");
    return new S3Place({ bucket: s3[1]!, folder: (s3[2] ?? "").replace(/\/+$/, "") });
  }
  if (written !== "" && !/^[\w+.-]+:\/\//.test(written)) return new DirectoryPlace(path.resolve(written));
  const message = `not a place for backups: ${JSON.stringify(written)}. Name a directory, or s3://BUCKET/PREFIX`;
  throw new DynamoError(message, { code: "invalid_argument" });
}
