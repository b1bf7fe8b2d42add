/**
 * Reads from the API server over a single connection. Tests poll several times a second, and starting kubectl
 * each time would take CPU from the pods that they are waiting for.
 */
import { text } from "node:stream/consumers";
import { ApiConnection, loadKubeConfig } from "../../../operator/kube/api-connection.ts";
import { collectionPath, RESOURCES } from "../../../operator/kube/client.ts";

const SHORT_NAMES: Readonly<Record<string, string>> = {
  dyn: RESOURCES.dynamoClusters.plural,
  pdb: RESOURCES.disruptionBudgets.plural,
  pvc: RESOURCES.claims.plural,
};

const api = new ApiConnection(loadKubeConfig());

/**
 * `name` is a resource type as kubectl accepts it, and `suffix` is appended to the path of its collection.
 */
export function readApi<T>(namespace: string, name: string, suffix: string): Promise<T> {
  const resource = Object.values(RESOURCES).find(({ kind, plural }) =>
    [kind.toLowerCase(), plural].includes(SHORT_NAMES[name] ?? name),
  );
  if (resource === undefined)
    throw new TypeError(`the operator does not use the resource type ${name}; use kubectl instead`);
  return api.json<T>({ method: "GET", path: collectionPath(resource, namespace) + suffix });
}

export async function readLog(namespace: string, pod: string): Promise<string> {
  const path = `${collectionPath(RESOURCES.pods, namespace)}/${pod}/log`;
  return text(await api.open({ method: "GET", path, timeoutMs: 15_000 }));
}
