import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { CLI_ENV } from "../common/api/deployment.ts";
import { DynamoError } from "./errors.ts";

/** The connection settings and credentials for a cluster. */
export interface Binding {
  readonly endpoints: readonly string[];
  readonly ca: string | undefined;
  readonly user: string | undefined;
  readonly password: string | (() => string) | undefined;
}

/**
 * Discovers a cluster from the process environment: a service binding (servicebinding.io), which is a
 * directory under `$SERVICE_BINDING_ROOT`, or else the DYNAMOKV_* variables. `name` selects the directory if
 * there are several bindings. Throws DynamoError invalid_argument.
 */
export function findBinding(name?: string, env: NodeJS.ProcessEnv = process.env): Binding {
  const root = env["SERVICE_BINDING_ROOT"];
  const folders =
    root === undefined ? [] : foldersIn(root).filter((folder) => name === undefined || folder === name);
  const [folder, ...others] = folders;
  if (others.length > 0) throw invalid(`${root} has several clusters: name one of ${folders.join(", ")}`);
  if (root !== undefined && folder !== undefined) return bindingIn(join(root, folder));
  if (name !== undefined) throw invalid(`there is no binding ${name} for a DynamoKV cluster in ${root}`);
  const { [CLI_ENV.endpoints]: endpoints, [CLI_ENV.caFile]: caFile } = env;
  if (endpoints === undefined)
    throw invalid(`there is neither a service binding for DynamoKV, nor the variable ${CLI_ENV.endpoints}`);
  return {
    endpoints: endpoints.split(",").map((endpoint) => endpoint.trim()),
    ca: caFile === undefined ? undefined : textOf(caFile),
    user: env[CLI_ENV.user],
    password: env[CLI_ENV.password],
  };
}

function foldersIn(root: string): string[] {
  try {
    return readdirSync(root).filter((folder) => fileIn(join(root, folder), "type") === "dynamokv");
  } catch (cause) {
    throw invalid(`cannot read the bindings in ${root}: ${String(cause)}`);
  }
}

function bindingIn(folder: string): Binding {
  const uri = fileIn(folder, "uri");
  if (uri === undefined) throw invalid(`${folder} has no file uri`);
  return {
    endpoints: [uri],
    ca: fileIn(folder, "ca.crt"),
    user: fileIn(folder, "username"),
    password: rereadPassword(folder),
  };
}

const READ_EVERY_MS = 60_000;

/**
 * Rereads the password periodically, because it can be rotated at runtime. The old one stays valid for a day.
 */
function rereadPassword(folder: string): () => string {
  let password = "";
  let readMs = -Infinity;
  return () => {
    if (performance.now() - readMs < READ_EVERY_MS) return password;
    readMs = performance.now();
    // A file can be missing briefly while the binding is being updated.
    return (password = fileIn(folder, "password") ?? password);
  };
}

/**
 * Returns the content without surrounding whitespace, such as a trailing newline, or undefined if there is no
 * file.
 */
function fileIn(folder: string, name: string): string | undefined {
  try {
    return readFileSync(join(folder, name), "utf8").trim();
  } catch {
    return undefined;
  }
}

function textOf(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch (cause) {
    throw invalid(`cannot read the authority ${path}: ${String(cause)}`);
  }
}

function invalid(message: string): DynamoError {
  return new DynamoError(message, { code: "invalid_argument" });
}
