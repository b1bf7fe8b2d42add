import { createHash } from "node:crypto";
import {
  DeleteObjectCommand,
  GetObjectCommand,
  ListObjectsV2Command,
  NoSuchKey,
  PutObjectCommand,
  S3Client,
  type S3ServiceException,
} from "@aws-sdk/client-s3";
import { DynamoError } from "../../client/errors.ts";
import { CLI_ENV } from "../../common/api/deployment.ts";
import { withRetries } from "../retry.ts";
import { createProxyAgents } from "./proxy.ts";
import type { BackupStorage } from "./storage.ts";

/**
 * Backup storage in S3 or an S3-compatible server. The region, credentials and endpoint come from the
 * standard AWS variables and files, such as AWS_REGION, AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL_S3.
 */
export class S3Storage implements BackupStorage {
  readonly #client: S3Client;
  readonly #bucket: string;
  readonly #prefix: string;

  /**
   * Throws DynamoError invalid_argument if DYNAMOKV_S3_PATH_STYLE or a proxy variable is invalid.
   *
   * @param directory the key prefix, without leading or trailing slashes; may be empty
   */
  constructor({ bucket, directory }: { bucket: string; directory: string }) {
    // The user of this command has no control over the Node.js version, so the warning is useless.
    process.env["AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED"] ??= "true";
    this.#bucket = bucket;
    this.#prefix = directory === "" ? "" : `${directory}/`;
    const agents = createProxyAgents(process.env);
    let region: Promise<string> | undefined;
    this.#client = new S3Client({
      region: () => (region ??= findRegion()),
      // Some servers never answer this header, and some proxies reject it.
      expectContinueHeader: false,
      forcePathStyle: usesPathStyle(),
      // Servers other than AWS reject the newer checksums. The manifest has a checksum for each file anyway.
      requestChecksumCalculation: "WHEN_REQUIRED",
      responseChecksumValidation: "WHEN_REQUIRED",
      // The configured region may be that of the machine, with the bucket in another one.
      followRegionRedirects: true,
      requestHandler: {
        ...agents,
        connectionTimeout: CONNECT_TIMEOUT_MS,
        requestTimeout: REQUEST_TIMEOUT_MS,
        throwOnRequestTimeout: true,
        socketTimeout: IDLE_TIMEOUT_MS,
      },
    });
  }

  async write(name: string, bytes: Uint8Array): Promise<void> {
    const put = new PutObjectCommand({
      ...this.#objectParams(name),
      Body: bytes,
      ContentLength: bytes.length,
      // Buckets with Object Lock require a checksum, and every server supports MD5.
      ContentMD5: createHash("md5").update(bytes).digest("base64"),
    });
    await this.#send("write", name, () => this.#client.send(put));
  }

  read(name: string): Promise<Uint8Array | undefined> {
    return this.#send("read", name, async () => (await this.#open(name))?.transformToByteArray());
  }

  list(directory: string): Promise<string[]> {
    return this.#send("list", directory, async () => {
      const names: string[] = [];
      const tokens = new Set<string>();
      let continuationToken: string | undefined;
      for (;;) {
        const page = await this.#client.send(
          new ListObjectsV2Command({
            Bucket: this.#bucket,
            Prefix: this.#prefix + directory,
            ContinuationToken: continuationToken,
          }),
        );
        for (const { Key = "" } of page.Contents ?? []) names.push(Key.slice(this.#prefix.length));
        if (page.IsTruncated === false) return names.sort();
        // The SDK takes any 200 for a page, even one with an empty body.
        if (page.IsTruncated !== true)
          throw new Error("the listing may be incomplete: a page lacks IsTruncated");
        continuationToken = page.NextContinuationToken ?? "";
        if (continuationToken === "" || tokens.has(continuationToken))
          throw new Error("the listing may be incomplete: a truncated page has no new continuation token");
        tokens.add(continuationToken);
      }
    });
  }

  async remove(name: string): Promise<void> {
    await this.#send("remove", name, () =>
      this.#client.send(new DeleteObjectCommand(this.#objectParams(name))),
    );
  }

  close(): void {
    this.#client.destroy();
  }

  async #open(name: string) {
    try {
      return (await this.#client.send(new GetObjectCommand(this.#objectParams(name)))).Body;
    } catch (error) {
      if (error instanceof NoSuchKey) return undefined;
      throw error;
    }
  }

  #objectParams(name: string): { Bucket: string; Key: string } {
    return { Bucket: this.#bucket, Key: this.#prefix + name };
  }

  /**
   * Retries transient errors, because the SDK gives up within a second and never retries a body that breaks
   * off. Adds the operation and the object name, which the SDK's errors omit.
   */
  async #send<T>(operation: string, name: string, call: () => Promise<T>): Promise<T> {
    try {
      return await withRetries(call, { isTransient });
    } catch (cause) {
      const { name: code, message } = cause as Error;
      const description = `cannot ${operation} s3://${this.#bucket}/${this.#prefix}${name}`;
      const hint = code === "InvalidObjectState" ? "; it is archived, so restore it in S3 first" : "";
      throw new Error(`${description}: ${message} (${code})${hint}`, { cause });
    }
  }
}

/** Path style is the default, because most private servers have no DNS names for their buckets. */
function usesPathStyle(): boolean {
  const { [CLI_ENV.s3PathStyle]: text = "" } = process.env;
  if (["", "true", "false"].includes(text)) return text !== "false";
  const message = `${CLI_ENV.s3PathStyle} must be true or false, not ${JSON.stringify(text)}`;
  throw new DynamoError(message, { code: "invalid_argument" });
}

/** Most other servers accept any region. For Amazon S3, a default could send the requests to the wrong partition. */
async function findRegion(): Promise<string> {
  const { config } = new S3Client();
  try {
    return await config.region();
  } catch (cause) {
    if ((await config.serviceConfiguredEndpoint?.()) !== undefined) return "us-east-1";
    throw new Error("no region is configured; set AWS_REGION, or s3.region in Kubernetes", { cause });
  }
}

/** Server errors, throttling, timeouts, and network errors such as ECONNRESET or EAI_AGAIN. */
function isTransient(error: unknown): boolean {
  const { name = "", code, $metadata } = error as Partial<S3ServiceException> & { code?: unknown };
  // A proxy that refuses to open a tunnel sets `statusCode`.
  const status = $metadata?.httpStatusCode ?? (error as { statusCode?: number }).statusCode ?? 0;
  const isNetworkError = typeof code === "string" && /^E(?!RR_)[A-Z_]+$/.test(code);
  return (
    (status >= 500 && status !== 501) ||
    status === 408 ||
    status === 429 ||
    name.includes("Timeout") ||
    isNetworkError
  );
}

const CONNECT_TIMEOUT_MS = 10_000;
/** Covers an entire file, and allows for 5 MiB over a slow link. */
const REQUEST_TIMEOUT_MS = 300_000;
const IDLE_TIMEOUT_MS = 30_000;
