import { ENV } from "../../../common/api/deployment.ts";

// Fault tests show how nodes react with the timeouts that users have. This overrides support/real/long-timeouts.ts.
process.env[ENV.timeoutScale] = "1";
