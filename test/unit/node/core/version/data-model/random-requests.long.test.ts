import { PROPERTY_SEED, scaled } from "../../../../../support/property-defaults.ts";
import { describeFaultyCluster, describeRaces, describeReorderedRetries } from "./faulty-cluster.ts";

const seedsFrom = (first: number, count: number): number[] =>
  Array.from({ length: count }, (_, i) => first + i);

// Each run has a new cluster, and starts the requests of all its keys at once.
for (let run = 0; run < scaled(6); run++) {
  const first = 10_000 * PROPERTY_SEED + 100 * run;
  describeRaces(seedsFrom(first, 50));
  describeReorderedRetries(seedsFrom(first, 15));
  describeFaultyCluster(seedsFrom(first, 5));
}
