import type {
  V1OwnerReference,
  V1PersistentVolumeClaim,
  V1Pod,
  V1StatefulSet,
} from "@kubernetes/client-node";
import type { AdminMember, AdminRing, AdminStatus } from "../../node/contract/admin-types.ts";
import type { RingChangeProgress, RingPlan } from "../../node/contract/ring-change-types.ts";
import type { DynamoCluster } from "../api/v1alpha1/dynamo-cluster.ts";
import type { DynamoRestore } from "../api/v1alpha1/dynamo-restore.ts";
import type { BackupRun } from "./backup-runs.ts";
import type { OpenPod } from "./job-pods.ts";

/**
 * One look at everything that belongs to a cluster: what the user asked for, what Kubernetes has, and what
 * each node reports. Plan, desired objects and status are pure functions of it.
 *
 * The plan reads one fact from the status that the operator wrote before: whether the cluster has had a ring.
 * That fact only ever stops a step, and no volume is deleted because it is missing.
 */
export interface ObservedState {
  readonly cluster: DynamoCluster;
  readonly statefulSets: readonly V1StatefulSet[];
  /** By StatefulSet: digest of the template that its pods must be made of. */
  readonly templates: ReadonlyMap<string, string>;
  /** StatefulSets whose new template waits for a change of the spec. */
  readonly heldBack: readonly string[];
  /** Pods of the cluster's StatefulSets, terminating ones included. */
  readonly pods: readonly V1Pod[];
  readonly claims: readonly V1PersistentVolumeClaim[];
  /** Why the API server refuses to create missing pods, by pod name. */
  readonly refusals: ReadonlyMap<string, string>;
  /** What the node of each running pod answered. A pod without an address is not in it. */
  readonly reports: readonly NodeReport[];
  /** The operator does not know the cluster's Secrets, so it can ask no node. */
  readonly isBlind?: boolean;
  /** Whether the nodes know the users that the cluster must have. Undefined if nobody has looked. */
  readonly users?: UsersState | undefined;
  /** A Secret that would be deleted with the cluster, although the spec retains it. */
  readonly ownedSecret?: { readonly name: string; readonly owners: readonly V1OwnerReference[] } | undefined;
  /** Claims whose volumes can live only on hosts that Kubernetes no longer knows. */
  readonly lostClaims?: readonly string[] | undefined;
  /** The backups that have ended, the newest first. Undefined if there is no CronJob for them. */
  readonly backups?: readonly BackupRun[] | undefined;
  /** Why the API server refuses the CronJob. Undefined if it does not. */
  readonly backupRefusal?: string | undefined;
  /** Why the API server refuses the pod of the backup that is due. Undefined if it does not. */
  readonly backupPodRefusal?: string | undefined;
  /** The backup that runs now. */
  readonly openBackup?: OpenPod | undefined;
  /** Clients wait until the cluster is restored from `spec.restoreFrom`. */
  readonly isHeld: boolean;
  /** A DynamoRestore writes keys into the cluster now. */
  readonly isRestoring: boolean;
  /** The restore that this cluster was made from. */
  readonly firstRestore?: DynamoRestore | undefined;
  /** That restore is not what `spec.restoreFrom` asks for now. */
  readonly isRestoreOutdated?: boolean;
  /** What the leave that is due would move (plan/size-change.ts). Undefined if no leave is due. */
  readonly preview?: LeavePreview | undefined;
  /** The API server has just refused to let a volume grow. */
  readonly isGrowthRefused?: boolean;
  /** In the format of conditions: "2026-01-01T00:00:00Z". */
  readonly now: string;
  /** Two minutes before `now`. Trouble that began later may be over in a moment. */
  readonly recently: string;
  /** 24 hours before `now`. */
  readonly yesterday: string;
}

export type UsersState =
  | { readonly kind: "set" | "pending" }
  /** `message` is for people. */
  | { readonly kind: "refused"; readonly message: string };

export type LeavePreview =
  | { readonly kind: "planned"; readonly plan: RingPlan }
  /** Why a node could not plan the leave, or refused to; for people. */
  | { readonly kind: "refused"; readonly message: string };

export type NodeReport =
  | {
      readonly pod: string;
      readonly answered: true;
      readonly status: AdminStatus;
      /** Undefined if the node has no ring. */
      readonly ring: AdminRing | undefined;
      readonly members: readonly AdminMember[];
      /** How far the ring change under way is, if the node knows of one. */
      readonly progress?: RingChangeProgress | undefined;
      /** For a node that has left: the number of keys that it must still hand over. */
      readonly keysKept?: number | undefined;
    }
  | {
      readonly pod: string;
      readonly answered: false;
      /** Why not, for people. */
      readonly reason: string;
    };

export type AnsweredReport = Extract<NodeReport, { answered: true }>;
