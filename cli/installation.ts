/** How this program was installed, so that messages suggest commands that the user can actually run. */
import { existsSync, readFileSync } from "node:fs";
import { hostname } from "node:os";
import { CLI_ENV } from "../common/api/deployment.ts";

const ROOT = new URL(import.meta.url.endsWith(".ts") ? "../" : "../../", import.meta.url);
const isCheckout = existsSync(new URL("Makefile", ROOT));

/** The image sets this variable. */
export const isInContainer = Boolean(process.env[CLI_ENV.localListen]);

export const CLI_COMMAND = findCommand();

function findCommand(): string {
  // The user of a container runs commands from the host. Podman creates this file.
  const engine = existsSync("/run/.containerenv") ? "podman" : "docker";
  if (isInContainer) return `${engine} exec ${hostname()} dynamokv`;
  if (isCheckout) return "./dynamokv";
  return process.env["npm_command"] === "exec" ? "npx dynamokv-cli" : "dynamokv";
}

/** The command that starts, stops or deletes the local cluster in the default directory. */
export function localCommand(verb: "up" | "down" | "wipe"): string {
  return isCheckout ? `make ${verb}` : `${CLI_COMMAND} local ${verb}`;
}

export function readVersion(): string {
  return (JSON.parse(readFileSync(new URL("package.json", ROOT), "utf8")) as { version: string }).version;
}
