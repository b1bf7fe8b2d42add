import { describeWorkloads } from "./describe-workloads.ts";

describeWorkloads(["counter", "fields", "document", "members"]);
