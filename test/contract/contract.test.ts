import { describeContract } from "./contract.ts";
import { DRIVERS } from "../support/clients/driver.ts";

const other = process.env["CLIENT_DRIVER"];
describeContract(other ?? "Node.js", other ?? DRIVERS["Node.js"]);
