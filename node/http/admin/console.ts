import { createHash } from "node:crypto";
import { existsSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { fileURLToPath } from "node:url";
import type { Express } from "express";
import { sendError } from "../express.ts";

/**
 * Serves the web console (node/console). There is no bundle: the browser loads the compiled modules
 * individually. Everything comes from this node, so the console needs no other network access.
 */

const PAGE_PATH = "/console/";

/** The third-party modules that the browser may load, and their locations. */
const MODULES: Readonly<Record<string, string>> = {
  "preact.js": import.meta.resolve("preact"),
  "hooks.js": import.meta.resolve("preact/hooks"),
  "jsx-runtime.js": import.meta.resolve("preact/jsx-runtime"),
};
/**
 * The project's own modules that may be served: the console, and the API definitions that it shares with the
 * node.
 */
const PROJECT_MODULE = /^(?:node\/console|common|common\/api)\/[a-z-]+\.js$/;
/** These are stripped from the start of each line, to save bytes. One comment also refers to a source map, which is not served. */
const COMMENTS_AND_INDENTATION = /^ *(?:\/\*\*[^]*?\*\/|\/\/.*)\n?|^ +/gm;
const STYLE = new URL("../../console/console.css", import.meta.url);

const IMPORT_MAP = JSON.stringify({
  imports: {
    preact: `${PAGE_PATH}preact.js`,
    "preact/hooks": `${PAGE_PATH}hooks.js`,
    "preact/jsx-runtime": `${PAGE_PATH}jsx-runtime.js`,
  },
});

const page = (timeoutMs: number): string => `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>DynamoKV</title>
<link rel="stylesheet" href="${PAGE_PATH}console.css">
<script type="importmap">${IMPORT_MAP}</script>
<script type="module" src="${PAGE_PATH}node/console/main.js"></script>
</head>
<body data-timeout-ms="${timeoutMs}"><div id="console"></div><noscript>The console needs JavaScript. \`dynamokv status\` shows the same information.</noscript></body>
</html>
`;

const HEADERS = {
  "Content-Security-Policy": [
    "default-src 'none'",
    `script-src 'self' 'sha256-${createHash("sha256").update(IMPORT_MAP).digest("base64")}'`,
    "style-src 'self'",
    "connect-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
  ].join("; "),
  "X-Content-Type-Options": "nosniff",
  "Referrer-Policy": "no-referrer",
};

/** `timeoutMs` is how long the page waits for a response from this node. */
export function addConsole(app: Express, timeoutMs: number): void {
  app.get("/", (request, response) => {
    if (request.accepts(["json", "html"]) === "html") response.redirect(PAGE_PATH);
    else response.json({ console: PAGE_PATH, status: "/admin/v1/cluster", metrics: "/metrics" });
  });
  app.get(PAGE_PATH, (_request, response) => {
    response.set(HEADERS).type("html").end(page(timeoutMs));
  });
  app.get(`${PAGE_PATH}{*path}`, async (request, response) => {
    const name = request.path.slice(PAGE_PATH.length);
    const file = resolveFile(name);
    if (file === undefined || !existsSync(fileURLToPath(file))) {
      sendError(response, { status: 404, code: "not_found", message: "console file not found" });
      return;
    }
    const text = await readFile(fileURLToPath(file), "utf8");
    response
      .set(HEADERS)
      .type(name.endsWith(".css") ? "css" : "js")
      .end(text.replaceAll(COMMENTS_AND_INDENTATION, ""));
  });
}

function resolveFile(name: string): string | URL | undefined {
  if (name === "console.css") return STYLE;
  if (PROJECT_MODULE.test(name)) return new URL(`../../../${name}`, import.meta.url);
  return Object.hasOwn(MODULES, name) ? MODULES[name] : undefined;
}
