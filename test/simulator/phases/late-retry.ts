import type { RequestOptions } from "../../../node/core/coordinator/types.ts";
import { hasClockJumped } from "../checkers/expiry.ts";
import type { Cluster } from "../cluster.ts";
import { FaultExecutor } from "../faults/fault-executor.ts";
import type { ViolationKind } from "../violation.ts";
import { bucketAndKey, LATEST_PREFIX } from "../workload/bucket.ts";
import { decodeValue, encodeValue } from "../workload/written-value.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { awaitConvergence } from "./converge.ts";
import { reconnect, removeLimits } from "./settle.ts";

/**
 * The late retry phase, which aims at the rules of version/superseded.ts and `withoutDuplicates`. Random faults seldom
 * hide one attempt from another for as long as it takes a client to overwrite it. Each story runs on a key with
 * siblings and on one where the last write wins, and is judged only by what a client reads in the end.
 */

/**
 * Such as "a#2" for the second attempt of a put without a context, "a#1 none" for a put with the context `none`, and
 * "delete#1". One that begins with "R " goes to the node that is cut off.
 */
type Step = string;

interface Story {
  readonly steps: readonly Step[];
  /** Whether these may be the values in the end. */
  readonly allows: (values: string) => boolean;
  readonly violation: ViolationKind;
}

const leavesB = (violation: ViolationKind, ...steps: Step[]): Story => ({
  steps,
  allows: (values) => values === "b",
  violation,
});

const DURING_PARTITION: readonly Story[] = [
  leavesB("superseded_value_resurrected", "a#1", "R a#2", "b#1"),
  leavesB("superseded_value_resurrected", "a#1 none", "b#1", "R a#2 none"),
  leavesB("superseded_value_resurrected", "R a#1", "a#2", "b#1"),
  // The retry cannot find its first attempt and may replace x, but b is older than both.
  {
    steps: ["a#1", "b#1", "R x#1", "R a#2"],
    allows: (values) => /a|x/.test(values),
    violation: "later_write_hidden",
  },
  // Each attempt replaces one of the other request.
  {
    steps: ["a#1", "b#1", "R b#2", "R a#2"],
    allows: (values) => values !== "",
    violation: "acknowledged_write_lost",
  },
];

/** The last step is repeated during a rolling restart, whenever a node is down. */
const DURING_RESTARTS: readonly Story[] = [
  leavesB("retry_applied_again", "a#1", "b#1", "a#2"),
  leavesB("retry_applied_again", "a#1 none", "b#1", "a#2 none"),
  leavesB("retry_applied_again", "a#2 none", "b#1", "a#1 none"),
  leavesB("retry_applied_again", "delete#1", "b#1", "delete#2"),
  {
    steps: ["a#1", "delete#1", "a#2"],
    allows: (values) => values === "",
    violation: "superseded_value_resurrected",
  },
];

/** Well above the difference between the nodes' cluster times, and the time that a node takes to restart. */
const STEP_MS = 2_000;
const ONE_NODE: RequestOptions = { r: 1, w: 1, pr: undefined, pw: undefined, timeoutMs: 2_000 };

export async function checkLateRetries(cluster: Cluster): Promise<void> {
  const { network, hosts } = cluster;
  if (cluster.members.length < 2 || hosts.some(hasClockJumped)) return;
  const random = cluster.random.fork("late retries");
  await removeLimits(cluster);
  await reconnect(cluster);
  const members = random.shuffled(cluster.members);
  const [isolated, other] = members as [SimulatedHost, SimulatedHost];

  const split = createKeys(cluster, "split", DURING_PARTITION);
  for (const { id } of hosts) if (id !== isolated.id) network.disconnect(isolated.id, id);
  const route = (step: Step): SimulatedHost => (step.startsWith("R ") ? isolated : other);
  await cluster.complete(
    "the late retries",
    Promise.all(split.map((key) => key.tell(key.story.steps, route))),
  );
  network.heal();
  await judge(cluster, split, "retry checked after a network partition");

  if (cluster.scenario.replicas < 2) return;
  const keys = createKeys(cluster, "restart", DURING_RESTARTS);
  const restart = async (): Promise<void> => {
    await Promise.all(keys.map((key) => key.tell(key.story.steps.slice(0, -1), () => random.pick(members))));
    for (const host of members) {
      new FaultExecutor(cluster).inject({ kind: "kill", node: host.id, downMs: STEP_MS / 2 });
      const running = members.filter((each) => each !== host);
      await Promise.all(keys.map((key) => key.tell(key.story.steps.slice(-1), () => random.pick(running))));
    }
  };
  await cluster.complete("the rolling restart", restart());
  await judge(cluster, keys, "retry checked after a rolling restart");
}

function createKeys(cluster: Cluster, name: string, stories: readonly Story[]): StoryKey[] {
  return ["retried", LATEST_PREFIX].flatMap((prefix) =>
    stories.map((story, i) => new StoryKey(cluster, `${prefix}-${name}${i}`, story)),
  );
}

async function judge(
  cluster: Cluster,
  keys: readonly StoryKey[],
  mark: `retry checked after a ${"network partition" | "rolling restart"}`,
): Promise<void> {
  await awaitConvergence(cluster, "after late retries");
  await reconnect(cluster);
  const results = await cluster.complete("the final reads", Promise.all(keys.map((key) => key.read())));
  for (const [i, { key, story }] of keys.entries()) {
    const values = results?.[i];
    if (values === undefined) continue;
    cluster.marks.hit(mark);
    if (!story.allows(values))
      cluster.reportViolation(story.violation, `${key}: ${story.steps.join(", ")} leaves "${values}"`);
  }
}

class StoryKey {
  readonly key: string;
  readonly story: Story;
  readonly #cluster: Cluster;
  readonly #acknowledged = new Set<Step>();

  constructor(cluster: Cluster, key: string, story: Story) {
    this.key = key;
    this.story = story;
    this.#cluster = cluster;
    cluster.keys.add(key);
  }

  async tell(steps: readonly Step[], route: (step: Step) => SimulatedHost): Promise<void> {
    const { key } = this;
    for (const step of steps) {
      const [, name, attempt] = /(\w+)#(\d)/.exec(step)!;
      const context = step.endsWith(" none") ? new Uint8Array(0) : undefined;
      const requestId = `${key}.${name}`;
      const request = {
        ...bucketAndKey(key),
        requestId,
        options: ONE_NODE,
        attempt: Number(attempt),
        context,
      };
      const value = encodeValue({ id: name!, key, observedIds: [] }, 0);
      const node = route(step).node!;
      const result = await (name === "delete"
        ? node.delete(request)
        : node.put({ ...request, value, contentType: "" }));
      this.#cluster.trace.line(this.#cluster.loop.nowMs, `${key} ${step}: ${result.kind}`);
      if (result.kind === "written") this.#acknowledged.add(step);
      await this.#cluster.sleep(STEP_MS);
    }
  }

  /** Resolves to undefined if this read or a step of the story has failed. */
  async read(): Promise<string | undefined> {
    const result = await this.#cluster.members[0]!.node!.get({
      ...bucketAndKey(this.key),
      requestId: "",
      options: ONE_NODE,
    });
    if (result.kind !== "read" || this.#acknowledged.size < this.story.steps.length) return undefined;
    return result.siblings.map(({ value }) => decodeValue(value)?.id).join();
  }
}
