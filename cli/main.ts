#!/usr/bin/env node
import { fileURLToPath } from "node:url";

/** The servers that this process can run as `dynamokv NAME`. */
const SERVERS = {
  node: new URL("../node/main.js", import.meta.url),
  operator: new URL("../operator/main.js", import.meta.url),
} as const;

/** The entry point. A server does not load any CLI code, to save memory. */
const [first = "", ...rest] = process.argv.slice(2);

if (isServer(first)) await runServer(first, rest);
else {
  const { runInTerminal } = await import("./terminal.ts");
  process.exitCode = await runInTerminal(process.argv.slice(2));
}

type ServerName = keyof typeof SERVERS;

function isServer(text: string): text is ServerName {
  return Object.hasOwn(SERVERS, text);
}

/** The server parses its own flags and variables, handles signals and sets the exit code. */
async function runServer(name: ServerName, flags: readonly string[]): Promise<void> {
  const entry = SERVERS[name];
  process.argv = [process.execPath, fileURLToPath(entry), ...flags];
  await import(entry.href);
}
