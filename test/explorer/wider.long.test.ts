import { describeWorkloads } from "./describe-workloads.ts";
import { WIDER_WORKLOADS } from "./workloads.ts";

describeWorkloads(Object.keys(WIDER_WORKLOADS));
