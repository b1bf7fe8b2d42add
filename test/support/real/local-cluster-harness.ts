import { spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { type LocalNode, localNodes } from "../../../cli/local/layout.ts";
import type * as NodeProcess from "../../../cli/local/process.ts";
import { cli } from "../clients/run-cli.ts";
import "../api/response-validation.ts";
import "./long-timeouts.ts";
import { reservePorts } from "./free-ports.ts";

/**
 * Runs a real local cluster through the real CLI, in its own directory and on its own ports, so that it does
 * not interfere with other programs on the machine.
 */
export const CLI_MAIN = fileURLToPath(new URL("../../../dist/cli/main.js", import.meta.url));
/** Imports the compiled module, because it locates the node program relative to its own path. */
const { startNode } = (await import(
  new URL("../../../dist/cli/local/process.js", import.meta.url).href
)) as typeof NodeProcess;
const POLL_MS = 5;

/** The Redis, peer, client and admin ports of cli/local/layout.ts. */
const PORT_BASES = [6_380, 7_080, 8_080, 9_080];

export interface CommandRun {
  readonly code: number | null;
  readonly out: string;
  readonly err: string;
}

export interface CommandOptions {
  readonly stdin?: string;
  readonly env?: Readonly<Record<string, string>>;
  /** Kills the command as soon as this returns true. `out` is its output so far. */
  readonly killWhen?: (out: string) => boolean;
}

/**
 * Runs `dynamokv` in a child process with `env` added to the environment, which any nodes that it starts
 * inherit.
 */
export function dynamokv(
  args: readonly string[],
  { stdin = "", env = {}, killWhen }: CommandOptions = {},
): Promise<CommandRun> {
  const child = spawn(process.execPath, [CLI_MAIN, ...args], {
    stdio: ["pipe", "pipe", "pipe"],
    env: { ...process.env, ...env },
  });
  let out = "";
  let err = "";
  child.stdout.on("data", (bytes: Buffer) => (out += bytes.toString()));
  child.stderr.on("data", (bytes: Buffer) => (err += bytes.toString()));
  child.stdin.end(stdin);
  const killTimer = setInterval(() => killWhen?.(out) === true && child.kill("SIGKILL"), POLL_MS);
  return new Promise((resolve) =>
    child.once("close", (code) => {
      clearInterval(killTimer);
      resolve({ code, out, err });
    }),
  );
}

export class LocalClusterHarness {
  readonly directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-cluster-"));
  readonly portOffset = reservePorts(PORT_BASES);
  readonly #env: Readonly<Record<string, string>>;

  /** `env` is added to the environment of the nodes that `up` starts. */
  constructor(env: Readonly<Record<string, string>> = {}) {
    this.#env = env;
  }

  up(...extraArgs: string[]): Promise<CommandRun> {
    return this.upWith(this.#env, ...extraArgs);
  }

  upWith(env: Readonly<Record<string, string>>, ...extraArgs: string[]): Promise<CommandRun> {
    const offset = ["--port-offset", String(this.portOffset)];
    return dynamokv(["local", "up", "--dir", this.directory, ...offset, ...extraArgs], { env });
  }

  local(command: string, ...extraArgs: string[]): Promise<CommandRun> {
    return dynamokv(["local", command, "--dir", this.directory, ...extraArgs]);
  }

  /** Runs a CLI command in this process, against the first `count` nodes. */
  cli(count: number, args: readonly string[], { stdin = "" } = {}): Promise<CommandRun> {
    return cli([...args, ...this.#connectionFlags(count), "--timeout-ms", "30000"], { stdin });
  }

  /** Like `cli`, but in a child process, which is slower and can be killed or given an environment. */
  command(count: number, args: readonly string[], options: CommandOptions = {}): Promise<CommandRun> {
    return dynamokv([...args, ...this.#connectionFlags(count)], options);
  }

  #connectionFlags(count: number): string[] {
    const nodes = this.nodes(count);
    const urls = (port: "client" | "admin"): string => nodes.map((node) => `http://${node[port]}`).join(",");
    const secretFile = path.join(this.directory, "cluster-secret");
    return ["--endpoint", urls("client"), "--admin", urls("admin"), "--secret-file", secretFile];
  }

  nodes(count: number): LocalNode[] {
    return localNodes(this.directory, { nodes: count, portOffset: this.portOffset });
  }

  /** Starts only `node`, configured as `upWith(env)` would, with `nodes` as its seeds. */
  startOne(node: LocalNode, nodes: readonly LocalNode[], env: Readonly<Record<string, string>>): void {
    const flags: Record<string, string> = {
      name: node.name,
      "data-dir": node.dataDir,
      "client-listen": node.client,
      "admin-listen": node.admin,
      "peer-listen": node.peer,
      seeds: nodes.map(({ peer }) => peer).join(","),
      "cluster-secret-file": path.join(this.directory, "cluster-secret"),
    };
    for (const [name, value] of Object.entries(env))
      flags[name.replace("DYNAMOKV_", "").toLowerCase().replaceAll("_", "-")] = value;
    startNode(
      node,
      Object.entries(flags).flatMap(([name, value]) => [`--${name}`, value]),
    );
  }

  async remove(): Promise<void> {
    await this.local("wipe");
    rmSync(this.directory, { recursive: true, force: true });
  }
}

/** Throws with the command's output unless it exited with `code`. */
export function expectCode(run: CommandRun, code: number): CommandRun {
  if (run.code !== code)
    throw new Error(`expected exit code ${code} but got ${run.code}\n${run.out}\n${run.err}`);
  return run;
}
