// Serves the shop on top of the local cluster. `make shop` starts both; PORT=3001 selects another port.
import express from "express";
import { clusterRoutes, nodes } from "./demo/cluster.js";
import { LoggingClient, logRequest, recentRequests } from "./demo/request-log.js";
import { shopRoutes } from "./shop.js";

// In your application, this is `new DynamoClient({ endpoints })`. If a node fails, it retries on another.
const client = new LoggingClient({ endpoints: nodes.map((node) => node.client) });

const app = express();
app.use(rejectOtherSites);
app.use(express.static(`${import.meta.dirname}/public`));
app.use("/api", logRequest, shopRoutes(client));
app.use("/demo/nodes", clusterRoutes);
app.get("/demo/requests", (req, res) => res.json(recentRequests));

const server = app.listen(process.env.PORT ?? 3000, "127.0.0.1", (error) => {
  if (error) {
    console.error(`${error.message}; choose another port with \`make shop PORT=3001\``);
    process.exit(1);
  }
  console.log(`The shop is open at http://127.0.0.1:${server.address().port}`);
  console.log("Ctrl-C stops the shop, and `make down` stops the nodes.");
});

/**
 * Any web page that you visit can send requests to 127.0.0.1. Checking Origin stops forged requests, checking
 * Host stops DNS rebinding, and the policy keeps other sites from framing the buttons.
 */
function rejectOtherSites(req, res, next) {
  const { host, origin = `http://${host}` } = req.headers;
  if (!["127.0.0.1", "localhost"].includes(req.hostname) || origin !== `http://${host}`)
    return res.status(403).json({ error: "Requests from other sites are not allowed." });
  res.set("Content-Security-Policy", "default-src 'self'; img-src data:; frame-ancestors 'none'");
  next();
}
