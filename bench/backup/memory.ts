import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { parseArgs, promisify } from "node:util";
import { keepPrivateKey } from "../../cli/backup/crypto.ts";
import { OWN_DIST } from "../cluster.ts";
import { LOCAL } from "../run.ts";
import { pretendedStore } from "./pretended-store.ts";

/** As the operator's Jobs have them (operator/resources/jobs.ts). */
const NODE_OPTIONS = "--max-old-space-size=256 --max-semi-space-size=4";
const TELL_PEAK =
  "data:text/javascript,process.on('exit',()=>console.log('peak:',process.resourceUsage().maxRSS>>10,'MiB'))";

/** The most memory that the real commands take, with S3 and encryption. The cluster is a pretence. */
async function main(): Promise<void> {
  const { values } = parseArgs({
    options: {
      gigabytes: { type: "string", default: "10" },
      "value-bytes": { type: "string", default: "16384" },
      restore: { type: "boolean", default: false },
    },
  });
  mkdirSync(LOCAL, { recursive: true });
  const directory = mkdtempSync(join(LOCAL, "bench-"));
  const server = pretendedStore({
    bytes: Number(values.gigabytes) * 1e9,
    valueBytes: Number(values["value-bytes"]),
    directory,
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const env = {
    NODE_OPTIONS,
    AWS_ENDPOINT_URL_S3: url,
    AWS_REGION: "none",
    AWS_ACCESS_KEY_ID: "none",
    AWS_SECRET_ACCESS_KEY: "none",
  };
  const run = async (...args: string[]): Promise<void> => {
    const command = [
      "--import",
      TELL_PEAK,
      join(OWN_DIST, "cli/main.js"),
      ...args,
      "--endpoint",
      url,
      "--admin",
      url,
    ];
    console.log((await promisify(execFile)(process.execPath, command, { env })).stdout);
  };
  try {
    const key = join(directory, "backup.key");
    await run("backup", "--to", "s3://backups", "--keep", "1", "--encrypt-to", await keepPrivateKey(key));
    if (values.restore) await run("restore", "--from", "s3://backups", "--key", key);
  } finally {
    server.close();
    rmSync(directory, { recursive: true });
  }
}

await main();
