import { randomBytes } from "node:crypto";
import { hostname } from "node:os";

/**
 * The operator's settings, read once from its environment. All problems are reported together, each with the
 * name of the variable.
 */
export interface OperatorConfig {
  /** Namespace of the clusters that it manages; empty for all namespaces. */
  readonly watchNamespace: string;
  /** Namespace of its own Lease. */
  readonly namespace: string;
  /** Its name among operators. */
  readonly identity: string;
  /**
   * Its pod; empty outside a pod. Two operators never share a pod at the same time: Kubernetes starts a
   * container of a pod only when the previous one has ended.
   */
  readonly pod: string;
  /** Its own image. Nodes run it too, unless a cluster names another. */
  readonly image: string;
  /** Port of health and metrics; 0 for any free port. */
  readonly healthPort: number;
  readonly logLevel: "error" | "warn" | "info" | "debug";
}

export const OPERATOR_ENV = {
  watchNamespace: "DYNAMOKV_WATCH_NAMESPACE",
  namespace: "DYNAMOKV_OPERATOR_NAMESPACE",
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
  const text = (name: keyof typeof OPERATOR_ENV, otherwise?: string): string => {
    const value = env[OPERATOR_ENV[name]] ?? "";
    if (value !== "") return value;
    if (otherwise === undefined) problems.push(`set ${OPERATOR_ENV[name]}: it is required`);
    return otherwise ?? "";
  };
  const logLevel = text("logLevel", "info");
  if (!isLogLevel(logLevel))
    problems.push(`${OPERATOR_ENV.logLevel}=${logLevel} is unknown: use error, warn, info or debug`);
  const port = Number(text("healthPort", String(HEALTH_PORT)));
  if (!Number.isInteger(port) || port < 0 || port > 65_535) {
    problems.push(
      `${OPERATOR_ENV.healthPort}=${env[OPERATOR_ENV.healthPort]} is not a port: use a number from 0 to 65535`,
    );
  }
  const pod = text("podName", "");
  const config: OperatorConfig = {
    pod,
    watchNamespace: text("watchNamespace", ""),
    namespace: text("namespace"),
    identity: identityIn(pod === "" ? hostname() : pod),
    image: text("image"),
    healthPort: port,
    logLevel: isLogLevel(logLevel) ? logLevel : "info",
  };
  return problems.length === 0 ? { ok: true, config } : { ok: false, problems };
}

function identityIn(place: string): string {
  return `${place}-${randomBytes(4).toString("hex")}`;
}

/** Whether an earlier process of the same pod drew that identity. Always false outside a pod. */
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
