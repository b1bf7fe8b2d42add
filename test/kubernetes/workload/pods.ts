/**
 * Pods that use a cluster as an application would: through its Service, and with only the programs in the
 * image.
 */
import { readFile } from "node:fs/promises";

import type { V1Secret, V1Service } from "@kubernetes/client-node";

import { CONTAINER_SECRET_FILE } from "../../../common/api/deployment.ts";
import { readLog } from "../../support/kubectl/api-reader.ts";
import { testImage } from "../../support/kubectl/installed-operator.ts";
import { run, type RunOptions } from "../../support/kubectl/kubectl.ts";
import type { TestNamespace } from "../../support/kubectl/test-namespace.ts";
import { until } from "../../support/kubectl/until.ts";
import type { LoadReport } from "./steady-load.ts";

const LOAD_DIRECTORY = "/app/dist/test/kubernetes/workload";
const LOAD_PROGRAM = "steady-load.ts";
const MAX_SERVICE_MS = 45_000;
/**
 * A Service without endpoints refuses connections. One without kube-proxy rules has no route, so the client
 * gives up before sending.
 */
const NOT_CONNECTED = /ECONNREFUSED|ENETUNREACH|sent: false/;

/** An idle pod in which tests run commands inside the cluster. */
export class ShellPod {
  readonly #namespace: TestNamespace;
  readonly #name = "shell";
  readonly #access = new Map<string, readonly string[]>();

  constructor(namespace: TestNamespace) {
    this.#namespace = namespace;
  }

  /**
   * Starts the pod. `binding` names a Secret for `DynamoClient.fromBinding`, which the pod waits for. Any
   * variables and volumes in `mounts` replace those of the binding.
   */
  async start({
    binding,
    ...mounts
  }: { readonly binding?: string } & Omit<PodOptions, "args"> = {}): Promise<void> {
    this.#access.clear();
    const args = ["--eval", "setInterval(() => {}, 60_000)"];
    await this.#namespace.apply(
      pod(this.#name, { args, ...(binding === undefined ? {} : bindingMounts(binding)), ...mounts }),
    );
    await this.#namespace.kubectl(["wait", "--for=condition=Ready", "pod/shell", "--timeout=50s"]);
  }

  /** Runs the `dynamokv` CLI against the named cluster. */
  async dynamokv(cluster: string, ...args: string[]): Promise<string> {
    return this.runWithRetry("env", ...(await this.#connectionEnv(cluster)), "dynamokv", ...args);
  }

  /** Runs an ES module that can reach the named cluster through `fetch` or the client. */
  async program(cluster: string, code: string, options?: RunOptions): Promise<string> {
    const command = [
      "env",
      ...(await this.#connectionEnv(cluster)),
      "node",
      "--input-type=module",
      "--eval",
      code,
    ];
    return this.#retryUntilConnected(() =>
      this.#namespace.kubectl(["exec", this.#name, "--", ...command], options),
    );
  }

  /** Returns the variables with the cluster's endpoint, its CA and the credentials of the user `app`. */
  async #connectionEnv(cluster: string): Promise<readonly string[]> {
    const file = `/tmp/${cluster}.crt`;
    if (!this.#access.has(cluster)) {
      const { data = {} } = (await this.#namespace.get<V1Secret>("secret", `${cluster}-app`)) ?? {};
      const textOf = (field: string): string => Buffer.from(data[field] ?? "", "base64").toString();
      const write = ["exec", "--stdin", this.#name, "--", "sh", "-c", `cat > ${file}`];
      await this.#namespace.kubectl(write, { input: textOf("ca.crt") });
      this.#access.set(cluster, [
        `DYNAMOKV_ENDPOINTS=${textOf("uri")}`,
        `DYNAMOKV_USER=${textOf("username")}`,
        `DYNAMOKV_PASSWORD=${textOf("password")}`,
        `DYNAMOKV_CA_FILE=${file}`,
        `NODE_EXTRA_CA_CERTS=${file}`,
      ]);
    }
    return this.#access.get(cluster)!;
  }

  /**
   * Runs a command, retrying for a while on connection errors. A Service reaches a ready pod only after the
   * host's kube-proxy has learned about it, and Kubernetes does not report when that has happened.
   */
  runWithRetry(...command: string[]): Promise<string> {
    return this.#retryUntilConnected(() => this.run(...command));
  }

  async #retryUntilConnected(attempt: () => Promise<string>): Promise<string> {
    const deadlineMs = performance.now() + MAX_SERVICE_MS;
    for (;;) {
      try {
        return await attempt();
      } catch (error) {
        if (!NOT_CONNECTED.test(String(error)) || performance.now() > deadlineMs) throw error;
      }
    }
  }

  /** A recreated Service has a new address, and DNS caches keep the old one for a while. */
  async untilServiceResolves(name: string): Promise<void> {
    const { clusterIP } = (await this.#namespace.get<V1Service>("service", name))!.spec!;
    await until(`${name} resolves to ${clusterIP}`, 300_000, async () => {
      const answer = await this.run("getent", "hosts", `${name}.${this.#namespace.name}.svc`);
      return answer.startsWith(`${clusterIP} `) ? true : undefined;
    });
  }

  /** Copies local files into a directory of the pod. `files` are arguments for tar. */
  async copy(directory: string, ...files: string[]): Promise<void> {
    const unpack = `sh -c 'mkdir -p ${directory} && tar -xC ${directory}'`;
    const script = `tar -c "$@" | kubectl exec --stdin --namespace ${this.#namespace.name} ${this.#name} -- ${unpack}`;
    await run("bash", ["-o", "pipefail", "-c", script, "bash", ...files], { timeoutMs: 120_000 });
  }

  /** Sends a GET from inside the pod and returns the body. */
  fetch(url: string): Promise<string> {
    return this.run(
      "node",
      "--eval",
      `fetch("${url}").then((response) => response.text()).then(console.log)`,
    );
  }

  run(...command: string[]): Promise<string> {
    return this.#namespace.kubectl(["exec", this.#name, "--", ...command]);
  }
}

/** Projects the Secret into the pod as a service binding controller would. */
function bindingMounts(secretName: string): Required<PodMounts> {
  return {
    env: [{ name: "SERVICE_BINDING_ROOT", value: "/bindings" }],
    volumeMounts: [{ name: "binding", mountPath: "/bindings/cluster" }],
    volumes: [{ name: "binding", secret: { secretName } }],
  };
}

/** GETs a path from the admin API of the node in this pod, with the admin token. Rejects on an error status. */
export async function fetchFromNode<T>(namespace: TestNamespace, node: string, path: string): Promise<T> {
  const [body] = await fetchAllFromNode<T>(namespace, node, [path]);
  return body!;
}

/** Like `fetchFromNode`, for several paths in one `kubectl exec`. */
export async function fetchAllFromNode<T>(
  namespace: TestNamespace,
  node: string,
  paths: readonly string[],
): Promise<T[]> {
  const program = `
    import { adminTokenFrom } from "/app/dist/cli/secrets.js";
    const headers = { authorization: "Bearer " + (await adminTokenFrom("${CONTAINER_SECRET_FILE}")) };
    const bodies = [];
    for (const path of ${JSON.stringify(paths)}) {
      const response = await fetch("http://127.0.0.1:9079" + path, { headers });
      if (!response.ok) throw new Error(path + ": " + (await response.text()));
      bodies.push(await response.json());
    }
    console.log(JSON.stringify(bodies));`;
  const command = ["exec", node, "--", "node", "--input-type=module", "--eval", program];
  return JSON.parse(await namespace.kubectl(command)) as T[];
}

/** Runs `steady-load.ts` in a pod between `start` and `stop`. */
export class LoadPod {
  readonly #namespace: TestNamespace;
  readonly #name = "steady-load";
  #isPlanned = false;

  constructor(namespace: TestNamespace) {
    this.#namespace = namespace;
  }

  /**
   * Resolves when the first puts are acknowledged. The pod is not scheduled on `avoidHost`. An operation that
   * `isPlanned` also gets clients that never retry.
   */
  async start(
    cluster: string,
    { avoidHost, isPlanned = false }: { readonly avoidHost?: string; readonly isPlanned?: boolean } = {},
  ): Promise<void> {
    this.#isPlanned = isPlanned;
    const source = await readFile(new URL(LOAD_PROGRAM, import.meta.url), "utf8");
    // The image contains only the compiled client.
    const program = source.replaceAll('.ts";', '.js";');
    await this.#namespace.apply({
      apiVersion: "v1",
      kind: "ConfigMap",
      metadata: { name: this.#name },
      data: { [LOAD_PROGRAM]: program },
    });
    await this.#namespace.kubectl(["delete", "pod", this.#name, "--ignore-not-found", "--now"]);
    const { env, volumeMounts, volumes } = bindingMounts(`${cluster}-app`);
    await this.#namespace.apply(
      pod(this.#name, {
        args: [`dist/test/kubernetes/workload/${LOAD_PROGRAM}`],
        env: [...env, { name: "LOAD_PLANNED", value: String(isPlanned) }],
        // Mounts only this file, by subPath, so that the program's relative imports still resolve.
        volumeMounts: [
          { name: "program", mountPath: `${LOAD_DIRECTORY}/${LOAD_PROGRAM}`, subPath: LOAD_PROGRAM },
          ...volumeMounts,
        ],
        volumes: [{ name: "program", configMap: { name: this.#name } }, ...volumes],
        avoidHost,
      }),
    );
    await until("the load reports its first puts", 60_000, async () =>
      (await this.#readProgressLines()).length > 0 ? true : undefined,
    );
  }

  /** Returns the number of puts acknowledged so far, from the pod's last log line. */
  async puts(): Promise<number> {
    const last = (await this.#readProgressLines()).at(-1);
    return last === undefined ? 0 : (JSON.parse(last) as { puts: number }).puts;
  }

  async stop(): Promise<LoadReport> {
    await this.#namespace.kubectl(["exec", this.#name, "--", "node", "--eval", `process.kill(1, "SIGTERM")`]);
    const report = await until("the load prints its report", 60_000, async () => {
      const last = (await this.#readProgressLines()).at(-1);
      return last?.includes('"slowestMs"') ? (JSON.parse(last) as LoadReport) : undefined;
    });
    const { unretried, failed } = report;
    if (this.#isPlanned && (unretried.new === 0 || unretried.keptAlive === 0))
      throw new Error(`a client without retries sent nothing: ${JSON.stringify(report)}`);
    if (this.#isPlanned)
      process.stdout.write(
        `      without retries: ${unretried.new} on new connections, ${unretried.keptAlive} kept alive; ${failed} failed\n`,
      );
    return report;
  }

  async #readProgressLines(): Promise<string[]> {
    const text = await readLog(this.#namespace.name, this.#name);
    return text.split("\n").filter((line) => line.startsWith("{"));
  }
}

export type PodMounts = Pick<PodOptions, "env" | "volumeMounts" | "volumes">;

interface PodOptions {
  readonly args: readonly string[];
  readonly env?: readonly object[];
  readonly volumeMounts?: readonly object[];
  readonly volumes?: readonly object[];
  readonly avoidHost?: string | undefined;
  readonly nodeSelector?: Readonly<Record<string, string>>;
}

function pod(
  name: string,
  { args, env = [], volumeMounts = [], volumes = [], avoidHost, nodeSelector = {} }: PodOptions,
): object {
  const elsewhere = { key: "kubernetes.io/hostname", operator: "NotIn", values: [avoidHost] };
  const terms = { nodeSelectorTerms: [{ matchExpressions: [elsewhere] }] };
  return {
    apiVersion: "v1",
    kind: "Pod",
    metadata: { name },
    spec: {
      restartPolicy: "Never",
      terminationGracePeriodSeconds: 1,
      nodeSelector,
      automountServiceAccountToken: false,
      ...(avoidHost === undefined
        ? {}
        : { affinity: { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: terms } } }),
      securityContext: { runAsNonRoot: true, runAsUser: 1000, seccompProfile: { type: "RuntimeDefault" } },
      containers: [
        {
          name: "main",
          image: testImage(),
          command: ["node"],
          args,
          env,
          volumeMounts,
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } },
        },
      ],
      volumes,
    },
  };
}
