/**
 * `npm run openapi`: writes the OpenAPI documents that nodes serve to docs/reference. Run it after changing a
 * schema.
 */
import { writeFileSync } from "node:fs";
import { adminDocument } from "./admin-api.ts";
import { clientDocument } from "./client-api.ts";

const DOCS = new URL("../../../docs/reference/", import.meta.url);

for (const [name, document] of [
  ["openapi-client.json", clientDocument()],
  ["openapi-admin.json", adminDocument()],
] as const)
  writeFileSync(new URL(name, DOCS), `${JSON.stringify(document, null, 2)}\n`);
