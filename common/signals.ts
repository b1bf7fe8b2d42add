import type { Log } from "./log.ts";

/**
 * On these signals, other daemons read their settings again or reopen their log. So scripts send them to
 * every process. Without a handler, SIGHUP and SIGUSR2 end a Node.js process. SIGUSR1 opens a port where
 * every user of the machine can run code in it.
 */
export function ignoreSignals(log: Log): void {
  // On a terminal, SIGHUP means that the terminal was closed. Then the process must stop.
  const hangUp = process.stdout.isTTY ? [] : ["SIGHUP"];
  for (const signal of ["SIGUSR1", "SIGUSR2", ...hangUp]) {
    process.on(signal, () =>
      log({
        level: "warn",
        event: "signal_ignored",
        message: `this process ignored ${signal}`,
        advice: "to stop it, send SIGTERM",
        signal,
      }),
    );
  }
}
