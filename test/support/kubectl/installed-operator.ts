/**
 * Installs the operator under test with Helm, as a user would. with-cluster.sh passes its image in the
 * environment.
 */
import { fileURLToPath } from "node:url";

import type { V1Pod } from "@kubernetes/client-node";

import { helm, kubectl, run } from "./kubectl.ts";

export const OPERATOR_NAMESPACE = "dynamokv-operator";
const RELEASE = "dynamokv";

export function projectFile(path: string): string {
  return fileURLToPath(new URL(`../../../${path}`, import.meta.url));
}

/**
 * The image of the operator and the nodes. `nextTestImage` has the same content and serves as the upgrade
 * target.
 */
export function testImage(): string {
  return requireEnv("DYNAMOKV_TEST_IMAGE");
}

export function nextTestImage(): string {
  return requireEnv("DYNAMOKV_TEST_IMAGE_NEXT");
}

/** The script that kills hosts, or undefined if the tests run against an external Kubernetes cluster. */
export function faultProgram(): string | undefined {
  return process.env["DYNAMOKV_TEST_FAULT"];
}

export interface OperatorValues {
  readonly chart?: string;
  readonly image?: string;
  readonly replicas?: number;
  readonly namespace?: string;
  /** Additional `--set` values. */
  readonly values?: readonly string[];
}

/** Installs or upgrades the operator and resolves when it is ready. */
export async function installOperator({
  chart = projectFile("charts/dynamokv"),
  image = testImage(),
  replicas = 1,
  namespace = OPERATOR_NAMESPACE,
  values = [],
}: OperatorValues = {}): Promise<string> {
  const colon = image.lastIndexOf(":");
  return helm([
    "upgrade",
    "--install",
    RELEASE,
    chart,
    "--namespace",
    namespace,
    "--create-namespace",
    // The CRD may already exist, from another release or from plain manifests.
    "--take-ownership",
    "--wait",
    "--timeout",
    "90s",
    "--set",
    `image.repository=${image.slice(0, colon)}`,
    "--set-string",
    `image.tag=${image.slice(colon + 1)}`,
    "--set",
    `replicas=${replicas}`,
    ...values.flatMap((value) => ["--set", value]),
  ]);
}

export async function uninstallOperator(namespace = OPERATOR_NAMESPACE): Promise<void> {
  await helm(["uninstall", RELEASE, "--namespace", namespace, "--wait", "--ignore-not-found"]);
}

const PODS = [
  "--namespace",
  OPERATOR_NAMESPACE,
  "pods",
  "--selector",
  "app.kubernetes.io/component=operator",
];

/**
 * Kills the operator's process, or force-deletes its pod on an external cluster, after which Kubernetes
 * starts a new one. Resolves when the old process is gone.
 */
export async function killOperator(): Promise<void> {
  const program = faultProgram();
  if (program === undefined) return void (await kubectl(["delete", ...PODS, "--grace-period=0", "--force"]));
  const podList = JSON.parse(await kubectl(["get", ...PODS, "--output", "json"])) as { items: V1Pod[] };
  for (const { metadata, spec } of podList.items.filter(
    (pod) => pod.metadata?.deletionTimestamp === undefined,
  ))
    await run(program, ["kill-container", spec!.nodeName!, metadata!.uid!]);
}

/** Resolves when a stopped operator's pod is gone. */
export async function scaleOperator(replicas: 0 | 1): Promise<void> {
  const all = ["--namespace", OPERATOR_NAMESPACE, "--all"];
  await kubectl(["scale", "deployment", ...all, `--replicas=${replicas}`]);
  if (replicas === 0) await kubectl(["wait", "pods", ...all, "--for=delete"]);
}

/** Returns the total container restart count of the current operator pods. */
export async function operatorRestarts(): Promise<number> {
  const path = "jsonpath={.items[*].status.containerStatuses[0].restartCount}";
  const counts = await kubectl(["get", ...PODS, "--output", path]);
  return counts.split(" ").reduce((sum, count) => sum + Number(count), 0);
}

export async function operatorPods(): Promise<string[]> {
  const names = await kubectl(["get", ...PODS, "--output", "jsonpath={.items[*].metadata.name}"]);
  return names.split(" ").filter((name) => name !== "");
}

export async function isOperatorLeader(pod: string): Promise<boolean> {
  return (await fetchFromOperator(pod, "/readyz")).trim() === "leading";
}

/** Returns the metrics of the only operator pod by name, each summed over its labels. */
export async function operatorMetrics(): Promise<ReadonlyMap<string, number>> {
  const [pod = ""] = await operatorPods();
  const sums = new Map<string, number>();
  for (const line of (await fetchFromOperator(pod, "/metrics")).split("\n")) {
    const match = /^([a-z_]+)(?:\{[^}]*\})? (\S+)$/.exec(line);
    if (match !== null) sums.set(match[1]!, (sums.get(match[1]!) ?? 0) + Number(match[2]));
  }
  // The library exports only the start time, but tests need the time that elapsed between two scrapes.
  sums.set("process_uptime_seconds", Date.now() / 1_000 - (sums.get("process_start_time_seconds") ?? 0));
  return sums;
}

function fetchFromOperator(pod: string, path: string): Promise<string> {
  const program = `fetch("http://127.0.0.1:8081${path}").then((r) => r.text()).then(console.log)`;
  return kubectl(["exec", "--namespace", OPERATOR_NAMESPACE, pod, "--", "node", "--eval", program]);
}

export function requireEnv(name: string): string {
  const value = process.env[name];
  if (value === undefined || value === "") {
    throw new Error(`${name} is not set: run these tests with \`make test-kubernetes\``);
  }
  return value;
}
