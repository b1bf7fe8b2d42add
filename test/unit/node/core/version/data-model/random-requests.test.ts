import { describeFaultyCluster, describeRaces } from "./faulty-cluster.ts";

describeRaces(Array.from({ length: 10 }, (_, i) => i + 1));
describeFaultyCluster([1, 2]);
