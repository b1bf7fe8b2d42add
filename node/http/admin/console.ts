import { readFile } from "node:fs/promises";
import type { Express } from "express";
import { CONSOLE_TIME_PATH, type ConsoleTime } from "../../../common/api/console.ts";

/**
 * Serves the web console (node/console), which release/bundle.ts bundles into one script and one style sheet.
 * Everything comes from this node, so the console needs no other network access.
 */

const PAGE_PATH = "/console/";

const page = (timeoutMs: number): string => `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>DynamoKV</title>
<link rel="stylesheet" href="${PAGE_PATH}console.css">
<script type="module" src="${PAGE_PATH}console.js"></script>
</head>
<body data-timeout-ms="${timeoutMs}"><div id="console"></div><noscript>The console needs JavaScript. \`dynamokv status\` shows the same information.</noscript></body>
</html>
`;

const HEADERS = {
  "Content-Security-Policy": [
    "default-src 'none'",
    "script-src 'self'",
    "style-src 'self'",
    "img-src data:",
    "connect-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
  ].join("; "),
  "X-Content-Type-Options": "nosniff",
  "Referrer-Policy": "no-referrer",
};

/** `timeoutMs` is how long the page waits for a response from this node. */
export function addConsole(app: Express, timeoutMs: number, time: () => ConsoleTime): void {
  app.get("/", (request, response) => {
    if (request.accepts(["json", "html"]) === "html") response.redirect(PAGE_PATH);
    else response.json({ console: PAGE_PATH, status: "/admin/v1/cluster", metrics: "/metrics" });
  });
  app.get(PAGE_PATH, (_request, response) => {
    response.set(HEADERS).type("html").end(page(timeoutMs));
  });
  app.get(CONSOLE_TIME_PATH, (_request, response) => {
    response.set("Cache-Control", "no-store").json(time());
  });
  for (const name of ["console.js", "console.css"])
    app.get(PAGE_PATH + name, async (_request, response) => {
      const bytes = await readFile(new URL(`../../console/${name}`, import.meta.url));
      response.set(HEADERS).type(name).end(bytes);
    });
}
