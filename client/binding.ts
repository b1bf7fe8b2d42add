import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { CLI_ENV } from "../common/api/deployment.ts";
import { DynamoError } from "./errors.ts";

/** The connection settings and credentials for a cluster. */
export interface Binding {
  readonly endpoints: readonly string[];
  readonly ca: (() => string) | undefined;
  readonly user: string | undefined;
  readonly password: string | (() => string) | undefined;
  /** Whether the binding asks for routing. That applies only to its own endpoints. */
  readonly routing: boolean;
}

/**
 * Discovers a cluster from the process environment: a service binding (servicebinding.io), which is a
 * directory under `$SERVICE_BINDING_ROOT`, or else the DYNAMOKV_* variables. `name` selects the directory if
 * there are several bindings. Throws DynamoError invalid_argument.
 */
export function findBinding(name?: string, env: NodeJS.ProcessEnv = process.env): Binding {
  const root = env["SERVICE_BINDING_ROOT"];
  const directories =
    root === undefined
      ? []
      : listBindings(root).filter((directory) => name === undefined || directory === name);
  const [directory, ...others] = directories;
  if (others.length > 0)
    throw invalidArgument(`${root} has several DynamoKV bindings; specify one of: ${directories.join(", ")}`);
  if (root !== undefined && directory !== undefined) return readBinding(join(root, directory));
  if (name !== undefined) throw invalidArgument(`DynamoKV binding ${name} not found in ${root}`);
  const { [CLI_ENV.endpoints]: endpoints, [CLI_ENV.caFile]: caFile } = env;
  if (endpoints === undefined)
    throw invalidArgument(`no DynamoKV service binding found, and ${CLI_ENV.endpoints} is not set`);
  return {
    endpoints: endpoints.split(",").map((endpoint) => endpoint.trim()),
    ca: caFile === undefined ? undefined : followFile(caFile, readCaFile(caFile)),
    user: env[CLI_ENV.user],
    password: env[CLI_ENV.password],
    routing: false,
  };
}

/** DYNAMOKV_ROUTING, which overrides a binding. Throws DynamoError invalid_argument. */
export function readRoutingVariable(): boolean | undefined {
  const { [CLI_ENV.routing]: text = "" } = process.env;
  if (text === "true" || text === "false") return text === "true";
  if (text === "") return undefined;
  throw invalidArgument(`${CLI_ENV.routing} must be true or false, not ${JSON.stringify(text)}`);
}

function listBindings(root: string): string[] {
  try {
    return readdirSync(root).filter((directory) => readField(join(root, directory), "type") === "dynamokv");
  } catch (cause) {
    throw invalidArgument(`cannot read the bindings in ${root}: ${(cause as Error).message}`);
  }
}

function readBinding(directory: string): Binding {
  const uri = readField(directory, "uri");
  if (uri === undefined) throw invalidArgument(`binding ${directory} has no uri file`);
  const ca = readOptionalFile(directory, "ca.crt");
  return {
    endpoints: [uri],
    ca: ca === undefined ? undefined : followFile(join(directory, "ca.crt"), ca),
    user: readField(directory, "username"),
    password: followFile(join(directory, "password"), readField(directory, "password") ?? ""),
    routing: readField(directory, "routing") === "true",
  };
}

const REFRESH_MS = 1_000;

/** Rereads a file periodically, because passwords and CAs are rotated while applications run. */
function followFile(path: string, initial: string): () => string {
  let content = initial;
  let lastReadMs = performance.now();
  return () => {
    if (content !== "" && performance.now() - lastReadMs < REFRESH_MS) return content;
    lastReadMs = performance.now();
    // A file can be missing briefly while the binding is being updated.
    return (content = readOptionalFile(path) || content);
  };
}

/** Like `readOptionalFile`, but throws DynamoError invalid_argument for a file that is not text. */
function readField(directory: string, name: string): string | undefined {
  const text = readOptionalFile(directory, name);
  if (text?.includes("\0") !== true) return text;
  throw invalidArgument(`${join(directory, name)} is UTF-16 or binary; it must be UTF-8 text`);
}

/**
 * Returns the content without surrounding whitespace, such as a trailing newline, and without byte order marks, of
 * which a CA bundle can have one for each file that it was joined from.
 */
function readText(path: string): string {
  return readFileSync(path, "utf8")
    .replaceAll(/^\uFEFF/gm, "")
    .trim();
}

/** Like `readText`, but returns undefined if there is no file. */
function readOptionalFile(...path: readonly string[]): string | undefined {
  try {
    return readText(join(...path));
  } catch {
    return undefined;
  }
}

function readCaFile(path: string): string {
  try {
    return readText(path);
  } catch (cause) {
    throw invalidArgument(`cannot read CA file ${path}: ${String(cause)}`);
  }
}

function invalidArgument(message: string): DynamoError {
  return new DynamoError(message, { code: "invalid_argument" });
}
