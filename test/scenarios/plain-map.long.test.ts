import { scaled } from "../property-defaults.ts";
import { itBehavesLikeAPlainMap } from "./checked-bucket.ts";
import { inVirtualTime } from "./virtual-cluster.ts";

describe("each of many random sequences in virtual time", () =>
  itBehavesLikeAPlainMap({ sequences: scaled(8), steps: 400 }, inVirtualTime));
