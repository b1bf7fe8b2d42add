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
const LEASE = "dynamokv-operator";

const HELP = `dynamokv operator: manages the DynamoClusters of a Kubernetes cluster

It takes no arguments. Set these environment variables:
  ${OPERATOR_ENV.namespace}    namespace of its own Lease (required)
  ${OPERATOR_ENV.image}        its own image, which nodes run too (required)
  ${OPERATOR_ENV.watchNamespace}       namespace of the clusters that it manages (all namespaces)
  ${OPERATOR_ENV.podName}          its own pod (none: the host name is its name)
  ${OPERATOR_ENV.healthPort}  port of /livez, /readyz and /metrics (8081)
  ${OPERATOR_ENV.logLevel}             error, warn, info or debug (info)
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
  const { log, die } = processLog;
  ignoreSignals(log);
  try {
    await run(parsed.config, processLog);
  } catch (error) {
    die("start_failed", "the operator failed to start")(error);
  }
}

async function run(config: OperatorConfig, { log, linesDropped, die }: ProcessLog): Promise<void> {
  const api = new ApiConnection(loadKubeConfig());
  const client = new KubeClient(api);
  const controller = new Controller({ ...config, api, client, log });
  const election = new LeaderElection({
    client,
    lease: { namespace: config.namespace, name: LEASE },
    identity: config.identity,
    hasEnded: (holder) => isPredecessor(config, holder),
    onLeading: () => {
      const message = `${config.identity} now leads and looks after the clusters`;
      log({ level: "info", event: "leadership_acquired", message, identity: config.identity });
      void controller.start();
    },
    onLost: (why) => die("lease_lost", "this operator no longer leads and ends")(new Error(why)),
    onTrouble: (message) => log({ level: "warn", event: "lease_failed", message }),
  });
  const health = await startHealthServer(config.healthPort, {
    leading: () => election.isLeading,
    staleMs: () => (election.isLeading ? controller.staleMs() : undefined),
    queueDepth: () => controller.queueDepth,
    clusters: () => controller.clusters,
    backupAges: () => controller.backupAges(),
    requestsSent: () => api.sent,
    logLinesDropped: linesDropped,
  });
  log({ level: "info", event: "operator_started", message: "the operator has started", ...config });
  election.start();
  const stop = (signal: NodeJS.Signals): void => {
    log({ level: "info", event: "shutdown_started", message: `the operator stops after ${signal}`, signal });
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
