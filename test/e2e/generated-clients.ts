import { describeGuides } from "../support/clients/guides.ts";

// The guides download their generators, so `make test-e2e` runs this file outside the private network of the others.
describeGuides({ withGenerators: true });
