import { describeContract } from "./contract.ts";
import { DRIVERS, WITH_STREAMS } from "../support/clients/driver.ts";

const other = process.env["CLIENT_DRIVER"];
const commandLine = other ?? DRIVERS["Node.js"];
const hasStreams = process.env["CLIENT_STREAMS"] === "true" || WITH_STREAMS.includes(commandLine);
describeContract(other ?? "Node.js", commandLine, hasStreams);
