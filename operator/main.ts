import { openProcessLog, type ProcessLog } from "../common/log.ts";
import { ignoreSignals } from "../common/signals.ts";
import { isPredecessor, OPERATOR_ENV, type OperatorConfig, parseOperatorConfig } from "./config.ts";
import { Controller } from "./controller/controller.ts";
import { startHealthServer } from "./controller/health-server.ts";
import { ApiConnection, loadKubeConfig } from "./kube/api-connection.ts";
import { KubeClient } from "./kube/client.ts";
import { LeaderElection } from "./kube/leader-election.ts";

/**
 * The operator's entry point. It waits to become the leader, then manages DynamoClusters until it is stopped.
 */

const EXIT_USAGE = 2;
const LEASE_NAME = "dynamokv-operator";

const HELP = `dynamokv operator: manages the DynamoClusters in a Kubernetes cluster

The operator takes no arguments and is configured with environment variables:
  ${OPERATOR_ENV.namespace}    namespace of the leader election Lease (required)
  ${OPERATOR_ENV.image}        operator image, also the default for nodes (required)
  ${OPERATOR_ENV.watchNamespaces}       comma-separated namespaces to watch (default: all)
  ${OPERATOR_ENV.serviceAccount}      its ServiceAccount, which no Job may run as
  ${OPERATOR_ENV.metricsPeers}         NetworkPolicy peers that may scrape nodes, as JSON
  ${OPERATOR_ENV.podName}          name of the operator's pod (default: the host name)
  ${OPERATOR_ENV.healthPort}  port of /livez, /readyz and /metrics (default: 8081)
  ${OPERATOR_ENV.logLevel}             error, warn, info or debug (default: info)
`;

async function main(args: readonly string[]): Promise<void> {
  if (args.includes("--help")) return void process.stdout.write(HELP);
  const parsed = parseOperatorConfig(process.env);
  if (args.length > 0 || !parsed.ok) {
    const problems = parsed.ok ? [`unknown argument ${args[0]}`] : parsed.problems;
    process.stderr.write(`dynamokv operator: ${problems.join("\ndynamokv operator: ")}\nSee: --help\n`);
    process.exitCode = EXIT_USAGE;
    return;
  }
  const processLog = openProcessLog({
    program: "dynamokv operator",
    level: parsed.config.logLevel,
    base: {},
  });
  const { log, fatal: die } = processLog;
  ignoreSignals(log);
  try {
    await run(parsed.config, processLog);
  } catch (error) {
    die("start_failed", "the operator failed to start")(error);
  }
}

async function run(config: OperatorConfig, { log, linesDropped, fatal: die }: ProcessLog): Promise<void> {
  const api = new ApiConnection(loadKubeConfig());
  const client = new KubeClient(api);
  const controller = new Controller({ ...config, api, client, log });
  await controller.checkCrds();
  const election = new LeaderElection({
    client,
    lease: { namespace: config.namespace, name: LEASE_NAME },
    identity: config.identity,
    hasExited: (holder) => isPredecessor(config, holder),
    onLeading: () => {
      const message = `${config.identity} acquired leadership`;
      log({ level: "info", event: "leadership_acquired", message, identity: config.identity });
      void controller.start();
    },
    onLost: (reason) => die("lease_lost", "leadership lost; exiting")(new Error(reason)),
    onError: (message) => log({ level: "warn", event: "lease_failed", message }),
  });
  const health = await startHealthServer(config.healthPort, {
    leading: () => election.isLeading,
    crdProblem: () => controller.crdProblem,
    staleMs: () => (election.isLeading ? controller.staleMs() : undefined),
    queueDepth: () => controller.queueDepth,
    clusters: () => controller.clusters,
    requestsSent: () => api.requestCounts,
    logLinesDropped: linesDropped,
  });
  log({ level: "info", event: "operator_started", message: "operator started", ...config });
  election.start();
  const stop = (signal: NodeJS.Signals): void => {
    log({ level: "info", event: "shutdown_started", message: `received ${signal}; shutting down`, signal });
    void controller
      .stop()
      .then(() => election.stop())
      .then(() => {
        health.close();
        setTimeout(() => process.exit(0), 100);
      });
  };
  process.once("SIGTERM", stop);
  process.once("SIGINT", stop);
}

await main(process.argv.slice(2));
