import * as Type from "typebox/type";
import type { AdminQueryHandler, AdminQueryRelay } from "../ports/transport.ts";
import { endpoint, json } from "./endpoint.ts";
import type { Rpc } from "./rpc.ts";

const ADMIN_QUERY = endpoint(
  "admin.query",
  json(Type.Object({ query: Type.String() })),
  json(Type.Object({ result: Type.Optional(Type.Object({})) })),
  "control",
);

/**
 * Relays admin queries to other nodes, so that an administrator needs to reach only one admin port. The
 * queries are opaque to the core: node/http/admin/cluster.ts implements them.
 */
export function relayAdminQueries(rpc: Rpc, runQuery: AdminQueryHandler): AdminQueryRelay {
  rpc.handle(ADMIN_QUERY, async ({ query }) => {
    const result = await runQuery(query);
    return result === undefined ? {} : { result };
  });
  return {
    query: async (peer, query, timeoutMs) =>
      (await rpc.call(peer, ADMIN_QUERY, { query }, { timeoutMs })).response?.result,
  };
}
