import { describeContract } from "./contract.ts";
import { DRIVERS, WITH_STREAMS } from "../support/clients/driver.ts";
import { describeGuides } from "../support/clients/guides.ts";

// `make test-clients` runs this file. `make check` does not, because it needs nothing but Node.js.
for (const [name, commandLine] of Object.entries(DRIVERS))
  if (name !== "Node.js") describeContract(name, commandLine, WITH_STREAMS.includes(commandLine));
describeGuides({ withGenerators: false });
