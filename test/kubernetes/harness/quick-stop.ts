import { ENV } from "../../../common/api/deployment.ts";

/**
 * The `spec.pod` for clusters that have no clients while their pods stop. By default a node keeps serving for
 * five seconds after SIGTERM so that clients can be rerouted, which here would only slow the test down.
 */
export const QUICK_STOP = { env: [{ name: ENV.shutdownDelayMs, value: "0" }] };
