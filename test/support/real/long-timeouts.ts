import { ENV } from "../../../common/api/deployment.ts";

// The nodes and commands that a test runs inherit this, so that a busy machine does not trip their timeouts.
// What happens at a timeout is tested on a virtual clock, and in test/faults.
process.env[ENV.timeoutScale] ??= "10";
