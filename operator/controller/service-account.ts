import type { V1ServiceAccount } from "@kubernetes/client-node";
import { ALLOW_PODS_LABEL } from "../api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { RESOURCES } from "../kube/client.ts";
import type { PolledCache } from "../kube/polled-cache.ts";
import { serviceAccountName } from "../resources/metadata.ts";
import type { OperatorInfo } from "../resources/resources.ts";

/**
 * Explains why a pod may not run as this ServiceAccount, or resolves with undefined if it
 * may. A spec chooses both the account and the image, so its author would otherwise gain the permissions of
 * any account in the namespace. Rejects with ApiError.
 */
export async function findAccountProblem(
  cluster: DynamoCluster,
  name: string | undefined,
  { polled, operator }: { readonly polled: PolledCache; readonly operator: OperatorInfo },
): Promise<string | undefined> {
  if (name === undefined || name === serviceAccountName(cluster)) return undefined;
  const { namespace } = cluster.metadata;
  if (namespace === operator.namespace && name === operator.serviceAccount)
    return `pods never run as the operator's ServiceAccount ${name}. Set serviceAccountName to another one`;
  const account = await polled.get<V1ServiceAccount>(cluster, RESOURCES.serviceAccounts, { namespace, name });
  if (account?.metadata?.labels?.[ALLOW_PODS_LABEL] === "true") return undefined;
  return (
    `ServiceAccount ${name} ${account === undefined ? "does not exist" : "has not opted in"}. To let ` +
    "anyone who can create a DynamoCluster or DynamoRestore in this namespace use its permissions, run " +
    `\`kubectl -n ${namespace} label serviceaccount ${name} ${ALLOW_PODS_LABEL}=true\``
  );
}
