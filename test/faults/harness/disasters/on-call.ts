import { setTimeout as sleep } from "node:timers/promises";
import type { ClusterHealth, HealthIssueCode } from "../../../../common/api/cluster.ts";
import { cli, type CliRun } from "../../../support/clients/run-cli.ts";
import type { Scene } from "./scene.ts";

/**
 * The person on call, who has not read the documentation and types what the messages say. They know only that
 * the lost nodes will not return, and where the backups are. They fill in placeholders, start empty nodes when
 * a command needs some, and add `--yes` when a command asks for it.
 */

/** A command that runs for this long hangs, and a cluster that needs no command for this long is stuck. */
const PATIENCE_MS = 60_000;
/** No recovery needs this many commands, unless the advice is a circle. */
const MAX_COMMANDS = 12;
/** The nodes cache the view of the cluster that `doctor` shows for a second. */
const CACHE_MS = 1_100;
const POLL_MS = 1_000;
/** The arguments to add if a message names only the command. */
const USAGE: Readonly<Record<string, string>> = {
  "ring join": "NEW",
  "ring leave": "OLD...",
  "ring replace": "OLD NEW",
};

export class OnCall {
  /** All that the person has typed and read. */
  readonly transcript: string[] = [];
  /** What the commands printed before they asked for confirmation. */
  readonly previews: string[] = [];
  readonly #scene: Scene;
  readonly #succeeded = new Set<string>();
  readonly #isThrifty: boolean;
  #commands = 0;

  /** A thrifty person starts a new node only if no other command is on offer. */
  constructor(scene: Scene, { isThrifty = false }) {
    this.#scene = scene;
    this.#isThrifty = isThrifty;
  }

  /**
   * Runs the first command that `doctor` advises, again and again, until it reports a healthy cluster or the
   * next command matches `stopBefore`. Throws if a command hangs, or if the advice is a circle or a dead end.
   */
  async followAdvice(stopBefore?: RegExp): Promise<void> {
    let idleSinceMs = performance.now();
    for (;;) {
      const { status, issues } = await this.doctor();
      if (status === "ok") return;
      const [advice] = issues.flatMap(({ severity, action }) =>
        severity === "ok" ? [] : this.#optionsIn(action),
      );
      if (advice === undefined) {
        if (performance.now() - idleSinceMs > PATIENCE_MS)
          throw new Error("dead end: the cluster is not healthy, and doctor has no further command");
        await sleep(POLL_MS);
        continue;
      }
      if (stopBefore?.test(advice)) return;
      await this.#follow(advice, []);
      await sleep(CACHE_MS);
      idleSinceMs = performance.now();
    }
  }

  async doctor(): Promise<ClusterHealth> {
    const { out, err } = await cli(["doctor", "--output", "json", ...this.#scene.cluster.connectionFlags]);
    if (out === "") throw new Error(`doctor failed: ${err}`);
    const health = JSON.parse(out) as ClusterHealth;
    const lines = health.issues.map(({ code, message, action }) => `- ${code}: ${message} ${action}`);
    const entry = ["$ dynamokv doctor", `${health.status}: ${health.summary}`, ...lines].join("\n");
    if (this.transcript.at(-1)?.startsWith("$ dynamokv doctor")) this.transcript.pop();
    this.transcript.push(entry);
    return health;
  }

  /** The message of this issue, or undefined if `doctor` does not report it. */
  async messageOf(code: HealthIssueCode): Promise<string | undefined> {
    return (await this.doctor()).issues.find((issue) => issue.code === code)?.message;
  }

  /** The commands in a message that are worth running, in the order of preference. */
  #optionsIn(message: string): string[] {
    const needsNode = (command: string): boolean => /\bNEW\b/.test(command);
    return [...message.matchAll(/`dynamokv ([^`]+)`/g)]
      .map(([, command]) => command!)
      .filter((command) => command !== "doctor" && (needsNode(command) || !this.#succeeded.has(command)))
      .toSorted((a, b) => (this.#isThrifty ? Number(needsNode(a)) - Number(needsNode(b)) : 0));
  }

  /** Runs a command and, if it fails, what its error advises. `failed` lists the commands that led here. */
  async #follow(advice: string, failed: readonly string[]): Promise<void> {
    const chain = [...failed, advice];
    if (failed.includes(advice)) throw new Error(`circle: ${chain.join(" -> ")}`);
    if (++this.#commands > MAX_COMMANDS) throw new Error(`circle: ${MAX_COMMANDS} commands have not helped`);
    const { code, err } = await this.#runPatiently(await this.#fillIn(advice));
    if (code === 0) return void this.#succeeded.add(advice);
    const [next] = this.#optionsIn(err);
    if (next === undefined) throw new Error(`dead end: \`${advice}\` failed, and names no other command`);
    await this.#follow(next, chain);
  }

  /** Confirms if the command asks, and repeats it for as long as it says to try again. */
  async #runPatiently(args: readonly string[]): Promise<CliRun> {
    const timeout = sleep(PATIENCE_MS, undefined, { ref: false });
    for (let typed = args; ;) {
      const run = await Promise.race([timeout, cli([...typed, ...this.#scene.cluster.connectionFlags])]);
      if (run === undefined) throw new Error(`hang: \`${typed.join(" ")}\` has not succeeded in time`);
      this.transcript.push(`$ dynamokv ${typed.join(" ")}\n${run.out}${run.err}`.trim());
      if (run.code === 0) return run;
      if (/pass --yes/i.test(run.err) && typed === args) {
        this.previews.push(run.out + run.err);
        typed = [...args, "--yes"];
      } else if (/try again|retry in/i.test(run.err)) await sleep(POLL_MS);
      else return run;
    }
  }

  async #fillIn(advice: string): Promise<string[]> {
    const scene = this.#scene;
    const usage = USAGE[advice];
    const args: string[] = [];
    for (const word of (usage === undefined ? advice : `${advice} ${usage}`).split(" ")) {
      if (word === "LOCATION") args.push(scene.backups);
      else if (word === "OLD") args.push(scene.lost[0]!.name);
      else if (word === "OLD...") args.push(...scene.lost.map(({ name }) => name));
      else if (word === "NEW") args.push(await this.#startNode());
      else if (/^[A-Z]+(\.\.\.)?$/.test(word)) throw new Error(`what is ${word} in \`${advice}\`?`);
      else args.push(word);
    }
    return args;
  }

  async #startNode(): Promise<string> {
    const { name } = await this.#scene.startNode();
    this.transcript.push(`(starts ${name})`);
    return name;
  }
}
