import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { CLI_ENV } from "../common/api/deployment.ts";
import { DynamoError } from "./errors.ts";

/** Where a cluster is, and who this program is there. */
export interface Binding {
  readonly endpoints: readonly string[];
  readonly ca: string | undefined;
  readonly user: string | undefined;
  readonly password: string | (() => string) | undefined;
}

/**
 * Finds a cluster in the surroundings of this process: a service binding (servicebinding.io), which is a
 * folder of files in `$SERVICE_BINDING_ROOT`, or else the variables DYNAMOKV_…. `name`: the folder, if there
 * are several. Throws DynamoError invalid_argument.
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

/** Passwords are replaced while programs run, and the old one is good for a day more. */
function rereadPassword(folder: string): () => string {
  let password = "";
  let readMs = -Infinity;
  return () => {
    if (performance.now() - readMs < READ_EVERY_MS) return password;
    readMs = performance.now();
    // While the files are replaced, one may be missing for a moment.
    return (password = fileIn(folder, "password") ?? password);
  };
}

/** Undefined if there is no such file. People often end a file with a line break. */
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
