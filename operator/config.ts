import { randomBytes } from "node:crypto";
import { hostname } from "node:os";

/**
 * Parses the operator's configuration from environment variables. All errors are reported together, each with
 * the name of its variable.
 */

export interface OperatorConfig {
  /** Namespaces of the managed objects; empty for all namespaces. */
  readonly watchNamespaces: readonly string[];
  /** Namespace of the leader election Lease. */
  readonly namespace: string;
  /** The operator's ServiceAccount in that namespace; empty if unknown. */
  readonly serviceAccount: string;
  /** NetworkPolicy peers that may scrape the nodes by default. */
  readonly metricsPeers: readonly object[];
  /** Unique identity of this process in leader election. */
  readonly identity: string;
  /**
   * The operator's pod; empty outside Kubernetes. Two operator processes never run in one pod at the same
   * time, because Kubernetes restarts a container only after the previous one has exited.
   */
  readonly pod: string;
  /** The operator's image, which is also the default image of the nodes. */
  readonly image: string;
  /** Port of the health and metrics endpoints; 0 picks any free port. */
  readonly healthPort: number;
  readonly logLevel: "error" | "warn" | "info" | "debug";
}

export const OPERATOR_ENV = {
  watchNamespaces: "DYNAMOKV_WATCH_NAMESPACE",
  namespace: "DYNAMOKV_OPERATOR_NAMESPACE",
  serviceAccount: "DYNAMOKV_OPERATOR_ACCOUNT",
  metricsPeers: "DYNAMOKV_METRICS_PEERS",
  podName: "DYNAMOKV_OPERATOR_POD",
  image: "DYNAMOKV_OPERATOR_IMAGE",
  healthPort: "DYNAMOKV_OPERATOR_HEALTH_PORT",
  logLevel: "DYNAMOKV_LOG_LEVEL",
} as const;

const HEALTH_PORT = 8081;

export type ParsedOperatorConfig =
  | { readonly ok: true; readonly config: OperatorConfig }
  | { readonly ok: false; readonly problems: readonly string[] };

export function parseOperatorConfig(env: Readonly<Record<string, string | undefined>>): ParsedOperatorConfig {
  const problems: string[] = [];
  const readVariable = (name: keyof typeof OPERATOR_ENV, defaultValue?: string): string => {
    const value = env[OPERATOR_ENV[name]] ?? "";
    if (value !== "") return value;
    if (defaultValue === undefined) problems.push(`${OPERATOR_ENV[name]} is required`);
    return defaultValue ?? "";
  };
  const logLevel = readVariable("logLevel", "info");
  if (!isLogLevel(logLevel))
    problems.push(
      `${OPERATOR_ENV.logLevel}=${logLevel} is not a valid log level: use error, warn, info or debug`,
    );
  const port = Number(readVariable("healthPort", String(HEALTH_PORT)));
  if (!Number.isInteger(port) || port < 0 || port > 65_535) {
    problems.push(
      `${OPERATOR_ENV.healthPort}=${env[OPERATOR_ENV.healthPort]} is not a valid port: use an integer ` +
        "from 0 to 65535",
    );
  }
  const metricsPeers = parseJsonList(readVariable("metricsPeers", "[]"));
  if (metricsPeers === undefined)
    problems.push(`${OPERATOR_ENV.metricsPeers} must be a JSON list of NetworkPolicy peers`);
  const pod = readVariable("podName", "");
  const config: OperatorConfig = {
    pod,
    watchNamespaces: [...new Set(readVariable("watchNamespaces", "").match(/[^,\s]+/g))],
    serviceAccount: readVariable("serviceAccount", ""),
    metricsPeers: metricsPeers ?? [],
    namespace: readVariable("namespace"),
    identity: generateIdentity(pod === "" ? hostname() : pod),
    image: readVariable("image"),
    healthPort: port,
    logLevel: isLogLevel(logLevel) ? logLevel : "info",
  };
  return problems.length === 0 ? { ok: true, config } : { ok: false, problems };
}

function parseJsonList(text: string): readonly object[] | undefined {
  try {
    const value: unknown = JSON.parse(text);
    return Array.isArray(value) ? (value as object[]) : undefined;
  } catch {
    return undefined;
  }
}

function generateIdentity(prefix: string): string {
  return `${prefix}-${randomBytes(4).toString("hex")}`;
}

/** Whether `holder` is the identity of an earlier process in the same pod. Always false outside a pod. */
export function isPredecessor({ pod, identity }: OperatorConfig, holder: string): boolean {
  return (
    pod !== "" &&
    holder !== identity &&
    /^-[0-9a-f]{8}$/.test(holder.slice(pod.length)) &&
    holder.startsWith(pod)
  );
}

function isLogLevel(text: string): text is OperatorConfig["logLevel"] {
  return text === "error" || text === "warn" || text === "info" || text === "debug";
}
