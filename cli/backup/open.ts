import path from "node:path";
import { DynamoError } from "../../client/errors.ts";
import { type BackupStorage, DirectoryStorage } from "./storage.ts";

/**
 * Opens `s3://bucket/prefix` or a directory path, and throws DynamoError invalid_argument for anything else.
 * The S3 library is loaded on demand because it costs half a second and 60 MB.
 */
export async function openStorage(location: string): Promise<BackupStorage> {
  const s3 = /^s3:\/\/([^/]+)(?:\/(.*))?$/.exec(location);
  if (s3 !== null) {
    const { S3Storage } = await import("./s3.ts");
    return new S3Storage({ bucket: s3[1]!, directory: (s3[2] ?? "").replace(/\/+$/, "") });
  }
  // A mistyped URL, `-` or an unexpanded `~` must not become a local directory of that name.
  if (!/^(?:-?$|~|s3:|[\w+.-]+:\/)/i.test(location)) return new DirectoryStorage(path.resolve(location));
  const message = `invalid backup location ${JSON.stringify(location)}; expected a directory or s3://BUCKET/PREFIX`;
  throw new DynamoError(message, { code: "invalid_argument" });
}
