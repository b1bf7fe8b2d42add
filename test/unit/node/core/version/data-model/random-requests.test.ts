import { describeFaultyCluster } from "./faulty-cluster.ts";
import { describeHealthyCluster } from "./healthy-cluster.ts";

describeHealthyCluster(Array.from({ length: 10 }, (_, i) => i + 1));
describeFaultyCluster([1, 2]);
