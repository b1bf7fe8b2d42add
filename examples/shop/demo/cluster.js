// Lets the page show, stop and start the nodes of the local cluster. A real application has nothing like this.
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import express from "express";
import { logNotice } from "./request-log.js";

function dynamokvLocal(...args) {
  return promisify(execFile)(`${import.meta.dirname}/../../../dynamokv`, ["local", ...args]);
}

/** Each node has a `name` and the URLs of its `client` and `admin` ports. */
export const { nodes } = JSON.parse((await dynamokvLocal("up", "--output", "json")).stdout);

/** "Stopping" or "Starting", by node name, while the command runs. */
const transitions = new Map();

export const clusterRoutes = express.Router();

clusterRoutes.get("/", async (req, res) => res.json(await Promise.all(nodes.map(describe))));

for (const [command, transition] of Object.entries({ stop: "Stopping", start: "Starting" })) {
  clusterRoutes.post(`/:name/${command}`, async (req, res) => {
    const { name } = req.params;
    if (!nodes.some((node) => node.name === name)) return res.status(404).json({ error: "No such node." });
    if (transitions.has(name)) return res.status(409).json({ error: `${name} is busy.` });
    transitions.set(name, transition);
    try {
      await dynamokvLocal(command, name);
      logNotice(`${name} ${command === "stop" ? "stopped" : "started"}`);
      res.sendStatus(204);
    } catch (error) {
      res.status(500).json({ error: error.stderr || error.message });
    } finally {
      transitions.delete(name);
    }
  });
}

async function describe({ name, admin }) {
  const report = await fetch(`${admin}/admin/v1/status`, { signal: AbortSignal.timeout(2000) })
    .then((response) => response.json())
    .catch(() => undefined);
  return { name, state: transitions.get(name) ?? (report ? "Up" : "Down"), hints: report?.hints?.count };
}
