import { describeFaultyCluster, describeRaces, describeReorderedRetries } from "./faulty-cluster.ts";

describeRaces(Array.from({ length: 10 }, (_, i) => i + 1));
describeReorderedRetries(Array.from({ length: 10 }, (_, i) => i + 1));
describeFaultyCluster([1, 2]);
