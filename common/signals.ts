import type { Log } from "./log.ts";

/**
 * Ignores the signals that scripts commonly send to make daemons reload their configuration or reopen their
 * logs. Without a handler, SIGHUP and SIGUSR2 terminate a Node.js process, and SIGUSR1 opens the inspector
 * port, through which any local user can run code in the process.
 */
export function ignoreSignals(log: Log): void {
  // On a terminal, SIGHUP means that the terminal was closed, so the process must stop.
  const hangUp = process.stdout.isTTY ? [] : ["SIGHUP"];
  for (const signal of ["SIGUSR1", "SIGUSR2", ...hangUp]) {
    process.on(signal, () =>
      log({
        level: "warn",
        event: "signal_ignored",
        message: `ignored ${signal}`,
        action: "send SIGTERM to stop the process",
        signal,
      }),
    );
  }
}
