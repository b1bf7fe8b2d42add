import { existsSync, readFileSync } from "node:fs";
import { type Command, InvalidArgumentError, Option } from "commander";
import { AdminClient } from "../client/admin.ts";
import { DynamoClient, type DynamoClientOptions } from "../client/client.ts";
import { arePlaintext, secureEndpoints } from "../client/endpoints.ts";
import { DynamoError } from "../client/errors.ts";
import { CLUSTER_USER } from "../common/api/credentials.ts";
import { CLI_ENV } from "../common/api/deployment.ts";
import {
  LOCAL_DIRECTORY,
  type LocalNode,
  localNodes,
  localSecretFile,
  readStoredCluster,
} from "./local/layout.ts";
import { adminTokenFrom, clusterPasswordFrom } from "./secrets.ts";
import { scaled } from "./timeout-scale.ts";

/**
 * The options shared by all commands, and the clients built from them. Without endpoints, commands use the
 * local cluster in the current directory, so trying DynamoKV needs no options.
 */

export interface GlobalOptions {
  readonly endpoint: readonly string[] | undefined;
  readonly admin: readonly string[] | undefined;
  readonly secretFile: string;
  /** Whether `secretFile` is only the default, the secret of the local cluster. */
  readonly isDefaultSecret: boolean;
  /** The CA files that apply to `endpoint` and to `admin`. */
  readonly caFile: string | undefined;
  readonly adminCaFile: string | undefined;
  readonly user: string | undefined;
  readonly timeoutMs: number;
  readonly output: "text" | "json";
  readonly verbose?: boolean;
}

export function addGlobalOptions(program: Command): Command {
  return program
    .addOption(
      new Option("--endpoint <url,...>", "client URLs of the nodes; defaults to the local cluster")
        .env(CLI_ENV.endpoints)
        .argParser(collectEndpoints),
    )
    .addOption(
      new Option("--admin <url,...>", "admin URLs of the nodes; defaults to the local cluster")
        .env(CLI_ENV.adminEndpoints)
        .argParser(collectEndpoints),
    )
    .addOption(
      new Option(
        "--secret-file <path>",
        "cluster secret file, to authenticate without --user and to sign backups",
      )
        .env("DYNAMOKV_CLUSTER_SECRET_FILE")
        .default(localSecretFile(LOCAL_DIRECTORY), `${LOCAL_DIRECTORY}/cluster-secret`),
    )
    .addOption(
      new Option("--ca-file <path>", "CA certificate for verifying the nodes, if they use a private CA").env(
        CLI_ENV.caFile,
      ),
    )
    .addOption(
      new Option(
        "--user <name>",
        `user or administrator, with the password in ${CLI_ENV.password}; without it, the cluster ` +
          "secret is used",
      ).env(CLI_ENV.user),
    )
    .addOption(
      new Option("--timeout-ms <ms>", "timeout for each request, including retries")
        .env(CLI_ENV.timeoutMs)
        .default(5_000)
        .argParser((text) => parseCount(text, { min: 1, max: 600_000 })),
    )
    .addOption(new Option("-o, --output <format>", "output format").choices(["text", "json"]).default("text"))
    .option("--verbose", "show more detail, such as node IDs and addresses");
}

export function globalOptions(command: Command): GlobalOptions {
  const sourceOf = (name: string): string | undefined => command.getOptionValueSourceWithGlobals(name);
  const given = command.optsWithGlobals<GlobalOptions>();
  // The local cluster has no TLS. And a CA from the environment, as in a node's pod, is not meant for http flags.
  const caFileFor = (name: "endpoint" | "admin"): string | undefined =>
    given[name] === undefined ||
    (sourceOf("caFile") === "env" && sourceOf(name) === "cli" && arePlaintext(given[name]))
      ? undefined
      : given.caFile;
  return {
    ...given,
    caFile: caFileFor("endpoint"),
    adminCaFile: caFileFor("admin"),
    isDefaultSecret: sourceOf("secretFile") === "default",
    timeoutMs: sourceOf("timeoutMs") === "default" ? scaled(given.timeoutMs) : given.timeoutMs,
  };
}

export function openClient(
  options: GlobalOptions,
  overrides: Pick<DynamoClientOptions, "retries"> = {},
): DynamoClient {
  const endpoints = options.endpoint ?? localCluster().map(({ client }) => `http://${client}`);
  const { timeoutMs } = options;
  return new DynamoClient({
    endpoints,
    timeoutMs,
    ca: readCa(options.caFile),
    ...resolveCredentials(options),
    ...overrides,
  });
}

/** Without --user, authenticates with the cluster secret, which grants full access. */
function resolveCredentials(options: GlobalOptions): { user?: string; password?: string | undefined } {
  if (options.user !== undefined) return { user: options.user, password: process.env[CLI_ENV.password] };
  if (!hasClusterSecret(options)) return {};
  return { user: CLUSTER_USER, password: clusterPasswordFrom(options.secretFile) };
}

/** Whether `secretFile` exists and applies. The local cluster's secret is used for other endpoints only on request. */
export function hasClusterSecret({ secretFile, isDefaultSecret, endpoint }: GlobalOptions): boolean {
  return (endpoint === undefined || !isDefaultSecret) && existsSync(secretFile);
}

/**
 * Names the secret file if the nodes have refused it. They speak of a password or a token, although the user has
 * given neither and may not have chosen the file. Returns any other error unchanged.
 */
export function explainRefusedSecret(error: unknown, options: GlobalOptions): unknown {
  if (!(error instanceof DynamoError) || options.user !== undefined) return error;
  if (error.code !== "unauthenticated" && error.code !== "unauthorized") return error;
  const endpoint = error.code === "unauthorized" ? options.admin : options.endpoint;
  if (!hasClusterSecret({ ...options, endpoint })) return error;
  const cause = options.isDefaultSecret
    ? ", which is the default. Another cluster, such as one in a container, may be using the local cluster's " +
      "ports. With --endpoint, commands on keys do not send this secret"
    : "";
  return new DynamoError(`the node refuses the cluster secret in ${options.secretFile}${cause}`, error);
}

/** Creates a client for each admin port, in order. */
export async function openAdmins(options: GlobalOptions, token?: string): Promise<AdminClient[]> {
  const ca = readCa(options.adminCaFile);
  const endpoints = secureEndpoints(
    options.admin ?? localCluster().map(({ admin }) => `http://${admin}`),
    ca,
  );
  // Over TLS, a node requires an administrator for reads too.
  if (endpoints.some((endpoint) => endpoint.startsWith("https:"))) token ??= await readAdminToken(options);
  const { timeoutMs } = options;
  const credentials = (): ReturnType<typeof resolveCredentials> =>
    resolveCredentials({ ...options, endpoint: options.admin });
  return endpoints.map((endpoint) => new AdminClient({ endpoint, token, credentials, timeoutMs, ca }));
}

function readCa(caFile: string | undefined): string | undefined {
  if (caFile === undefined) return undefined;
  try {
    return readFileSync(caFile, "utf8");
  } catch (cause) {
    const message = `cannot read CA file ${caFile}: ${String(cause)}; check --ca-file`;
    throw new DynamoError(message, { code: "invalid_argument", cause });
  }
}

/**
 * A display name for a node that does not respond: its name in the local cluster, or else its admin endpoint.
 */
export function unresponsiveNodeName(endpoint: string, { admin }: GlobalOptions): string {
  const local = admin === undefined ? localCluster() : [];
  return local.find((node) => endpoint === `http://${node.admin}`)?.name ?? endpoint;
}

/** Undefined with --user, so that the admin port sees that user even if the cluster secret is available. */
export async function readAdminToken(options: GlobalOptions): Promise<string | undefined> {
  return options.user === undefined ? adminTokenFrom(options.secretFile) : undefined;
}

/** Parses an integer within the bounds, or throws an error that commander prints with the option's name. */
export function parseCount(text: string, { min, max }: { min: number; max: number }): number {
  const count = /^\d{1,9}$/.test(text) ? Number(text) : Number.NaN;
  if (count >= min && count <= max) return count;
  throw new InvalidArgumentError(`Expected an integer from ${min} to ${max}.`);
}

/** Parses an option that may be repeated. Unlike a variadic one, it does not take the next word too. */
export function collect(text: string, previous: readonly string[] = []): readonly string[] {
  return [...previous, text];
}

/** Parses a comma-separated list, and appends it to the items from earlier uses of the same option. */
export function collectList(text: string, previous: readonly string[] | undefined): readonly string[] {
  const items = text.split(",").map((item) => item.trim());
  if (items.includes(""))
    throw new InvalidArgumentError("Expected a comma-separated list without empty items.");
  return [...(previous ?? []), ...items];
}

/** Leaves the validation to the clients, because commander's error would quote a password in a URL. */
function collectEndpoints(text: string, previous: readonly string[] = []): readonly string[] {
  return [...previous, ...text.split(",").map((item) => item.trim())];
}

function localCluster(): LocalNode[] {
  return localNodes(LOCAL_DIRECTORY, readStoredCluster(LOCAL_DIRECTORY) ?? { nodes: 3, portOffset: 0 });
}
