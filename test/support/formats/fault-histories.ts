/** What clients do while nodes of the recorded cluster fail. Each key has two owners among the three nodes. */
import { setTimeout as sleep } from "node:timers/promises";
import { corruptValues } from "../real/corrupt-values.ts";
import type { RecordedCluster } from "../real/recorded-cluster.ts";
import { eventually } from "../until.ts";
import type { HttpRequest } from "./api.ts";
import { writeRetried } from "./histories.ts";
import { alone, contextOf, get, increment, put, remove, type Script } from "./script.ts";

/** Enough concurrent conditional writes that a crash interrupts some between their accept and their commit. */
const [INTERRUPTED_WRITES, FINISHED_WRITES] = [40, 6];
const SET_BACK_MS = 600_000;

/** Restarts the nodes with clocks that have gone back, so that the next plain writes begin a new era. */
export async function setClocksBack(script: Script, cluster: RecordedCluster): Promise<void> {
  const [plain, replaced] = ["plain/clock-set-back", "plain/clock-set-back-and-replaced"];
  await script.run(put(plain, "before"), put(replaced, "before"));
  await cluster.stop();
  cluster.advanceClock(-SET_BACK_MS);
  await cluster.start();
  await cluster.settle();
  await eventually(() => script.run(put(plain, "after"), put(replaced, "after")));
  await script.run(put(replaced, "replaced", { context: await script.context(replaced) }));
}

/** Corrupts every copy of a value. Leaves all nodes stopped. */
export async function loseValue(script: Script, cluster: RecordedCluster): Promise<void> {
  await script.run(put("damaged/lost", "a value that is lost"));
  await cluster.stop();
  for (const { dataDir } of cluster.nodes) corruptValues(dataDir, ["a value that is lost"]);
  script.addReads({ method: "GET", path: "/admin/v1/ring" });
  script.later("a put replaces a lost key", [put("damaged/lost", "new")], get("damaged/lost"), ["new"]);
}

/** Lets each node take writes alone. The third then stays down. */
export async function writeDuringFaults(script: Script, cluster: RecordedCluster): Promise<void> {
  const [first, second, third] = cluster.nodes.map(({ clientPort }) => clientPort) as [
    number,
    number,
    number,
  ];
  const shared = (name: string): Promise<string> => script.ownedBy(name, [first, second]);
  const hinted = (name: string): Promise<string> => script.ownedBy(name, [first, third]);

  const [partial, deleted] = [await hinted("damaged/partial"), await hinted("plain/deleted-in-a-hint")];
  const beforeDamage = contextOf(await script.run(put(deleted, "old"), put(partial, "one copy is damaged")));
  const [sides, afterMerge] = await prepareSplit(script, shared);

  await cluster.stop([0, 1]);
  script.api = await cluster.api(2);
  const [marked, gap] = [await hinted("plain/missed-by-an-owner"), await hinted("plain/seen-in-part")];
  await script.run(alone(put(marked, "old")), alone(put(marked, "new")));
  const unseen = { context: "none" };
  const secondOnly = contextOf(await script.run(alone(put(gap, "a", unseen)), alone(put(gap, "b", unseen))));
  // The first node gets a context that skips a write which it does not have.
  sides[0].push(put(gap, "replaces b", { context: secondOnly }));
  await cluster.stop([2]);

  for (const [index, writes] of sides.entries()) {
    await cluster.stop([1 - index]);
    await cluster.start([index]);
    script.api = await cluster.api(index);
    for (const write of writes) await script.run(alone(write));
  }
  corruptValues(cluster.nodes[0]!.dataDir, ["one copy is damaged"]);
  await cluster.start([0]);
  await awaitFirstTwo(script, cluster);
  await script.run(afterMerge);

  // The first node cannot complete this row until the third returns.
  await script.run(put(partial, "written over the damage", { context: beforeDamage }));
  const [value, session, counter] = [
    await hinted("plain/hinted"),
    await hinted("cache.lww/hinted"),
    await hinted("carts.doc/hinted"),
  ];
  await script.run(
    remove(deleted),
    put(value, "old"),
    put(value, "new"),
    put(session, "old"),
    put(session, "new"),
  );
  await script.run(increment(counter, 1), increment(counter, 2));
  script.later("a counter from a hint goes on", [increment(counter, 4)], get(counter), ['{"n":7}']);
}

/**
 * Kills the first two nodes during conditional writes, which usually leaves some proposals uncommitted.
 * @param crash counts the calls, each of which uses keys of its own
 */
export async function writeUntilCrash(
  script: Script,
  cluster: RecordedCluster,
  crash: number,
): Promise<void> {
  const ports = cluster.nodes.slice(0, 2).map(({ clientPort }) => clientPort);
  const swaps: HttpRequest[] = [];
  for (let i = 0; i < INTERRUPTED_WRITES; i++) {
    const name = await script.ownedBy(`interrupted/swap-${crash}-${i}`, ports);
    const { headers } = await script.api.call(put(name, "old"));
    swaps.push(put(name, "new", { headers: { "if-match": headers["etag"]! } }));
    // Both owners vote, so this read completes any proposal, and its result does not depend on timing.
    script.addReads(get(name, { query: "consistent=true" }));
  }
  await writeRetried(script, ports, crash);
  // They start one after the other, so that the crash finds them at different steps.
  const replies = swaps.map((swap, i) =>
    Promise.allSettled([sleep(2 * i).then(() => script.api.call(swap))]),
  );
  await replies[FINISHED_WRITES];
  await cluster.stop([0, 1], "SIGKILL");
  await Promise.all(replies);
}

/** Resolves when the first two nodes reach each other, and sends the script's requests to the first. */
export async function awaitFirstTwo(script: Script, cluster: RecordedCluster): Promise<void> {
  script.api = await cluster.api(0);
  const ports = cluster.nodes.slice(0, 2).map(({ clientPort }) => clientPort);
  const read = get(await script.ownedBy("plain/missing", ports), { query: "consistent=true" });
  await eventually(() => script.api.call(read));
}

type Split = [sides: [HttpRequest[], HttpRequest[]], afterMerge: HttpRequest];

/** Returns what each of two owners gets while the other is down, and what follows once both are up. */
async function prepareSplit(script: Script, shared: (name: string) => Promise<string>): Promise<Split> {
  const sides: Split[0] = [[], []];
  const split = (left: HttpRequest, right: HttpRequest): void => {
    sides[0].push(left);
    sides[1].push(right);
  };
  const [plain, seen, session] = [
    await shared("plain/split"),
    await shared("plain/split-attempts"),
    await shared("cache.lww/split"),
  ];
  split(put(plain, "earlier"), put(plain, "later"));
  split(...(await script.attempts(put(seen, "once", { context: "none" }))));
  const login = { context: contextOf(await script.run(put(session, "login"))) };
  split(remove(session), put(session, "saved after the logout", login));

  const [sum, twice, canceled, recreated] = [
    await shared("carts.doc/split"),
    await shared("carts.doc/split-attempts"),
    await shared("carts.doc/split-attempts-merged"),
    await shared("carts.doc/split-delete"),
  ];
  for (const name of [sum, twice, canceled, recreated]) await script.run(increment(name, 1));
  split(increment(sum, 2), increment(sum, 4));
  for (const name of [twice, canceled]) {
    split(...(await script.attempts(increment(name, 2))));
    split(increment(name, 4), increment(name, 8));
  }
  split(increment(recreated, 2), remove(recreated));
  sides[1].push(increment(recreated, 4));
  for (const [name, total] of Object.entries({ [sum]: 7, [twice]: 15, [canceled]: 31, [recreated]: 4 }))
    script.later(`${name} goes on`, [increment(name, 100)], get(name), [`{"n":${total + 100}}`]);
  return [sides, increment(canceled, 16)];
}
