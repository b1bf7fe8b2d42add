import { ENV } from "../../../common/api/deployment.ts";

/**
 * The `spec.pod` of clusters that no client uses while their pods stop. By default a node serves on for five
 * seconds after SIGTERM, until clients are sent elsewhere. Each such wait would only make a test longer.
 */
export const QUICK_STOP = { env: [{ name: ENV.shutdownDelayMs, value: "0" }] };
