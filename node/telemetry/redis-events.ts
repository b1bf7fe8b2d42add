import type { Registry } from "prom-client";
import type { CommandGroup } from "../redis/command-table.ts";
import type { RedisObserver } from "../redis/redis-connection.ts";
import { HotHistogram } from "./histogram.ts";
import type { Log } from "./log.ts";
import { talliesIn } from "./tally.ts";
import type { UnservedAsks } from "./unserved-asks.ts";

const GROUPS: readonly CommandGroup[] = [
  "read",
  "write",
  "expiry",
  "conditional",
  "database",
  "transaction",
  "other",
];

/** Counts what Redis clients ask for, and logs what needs attention. */
export function redisEvents(registry: Registry, log: Log, asks: UnservedAsks): RedisObserver {
  const tally = talliesIn(registry);
  const commands = tally(
    "dynamokv_redis_commands_total",
    "commands of Redis clients; the outcome is ok, or the code of the error",
    "command",
    "outcome",
  );
  const durations = new HotHistogram(registry, {
    name: "dynamokv_redis_command_duration_seconds",
    help: "from the whole command to its answer",
    label: { name: "group", values: GROUPS },
  });
  const unsupported = tally(
    "dynamokv_redis_unsupported_total",
    "what applications ask for in vain",
    "command",
  );
  const refused = tally(
    "dynamokv_redis_connections_refused_total",
    "connections of Redis clients that the node closed",
    "code",
  );
  return {
    answered: (command, outcome, durationMs, group) => {
      commands.add(command, outcome);
      durations.observe(durationMs / 1_000, GROUPS.indexOf(group));
    },
    askedInVain: (command, client) => {
      unsupported.add(command.toLowerCase());
      const message = `${client} asks for ${command}, which is not served`;
      const advice = "keep a Redis for this part of the application";
      if (asks.note(message, performance.now()))
        log({ level: "warn", event: "redis_unsupported", message, advice });
    },
    connectionRefused: (code) => refused.add(code),
    commandFailed: (error, command) =>
      log({
        level: "error",
        event: "command_failed",
        message: `a ${command} of a Redis client failed because of a bug: ${String(error)}`,
        advice: "report this line",
        error,
      }),
  };
}
