import type { BucketSettings } from "../../common/api/admin.ts";
import type { DynamoClusterStatus } from "../api/v1alpha1/cluster.ts";

/**
 * The one thing to do next, besides applying the desired objects. Each step is safe to repeat. A crash may
 * interrupt it at any point: the next pass observes the result and plans again.
 */
export type Step = StepWords & StepAction;

/** What people read about a step. Conditions, status, events and log copy it. */
export interface StepWords {
  /** Reason of the condition `Progressing`. */
  readonly reason: StepReason;
  /** What happens, or what the operator waits for. It must be true before the step and after it. */
  readonly message: string;
  /** `status.operation`. Missing if the step is not part of one. */
  readonly operation?: Operation;
  /** Recorded when the step was taken, with `message` as its note. Missing if people need not know. */
  readonly event?: StepEvent;
}

export type StepReason =
  | "Idle"
  | "Paused"
  | "Blocked"
  | "RingConflict"
  | "DecisionRequired"
  | "WaitingForPods"
  | "WaitingForNodes"
  | "WaitingForConvergence"
  | "WaitingForRingChange"
  | "Decommissioning"
  | "BootstrappingRing"
  | "NodeRejoining"
  | "RollingUpdate"
  | "VolumeResizing"
  | "VolumeReplacing"
  | "ScalingInProgress"
  | "ConfiguringBuckets"
  | "Restoring"
  | "RestoreFailed";

export type Operation = NonNullable<DynamoClusterStatus["operation"]>;

export interface StepEvent {
  readonly type: "Normal" | "Warning";
  readonly reason: StepEventReason;
}

export type StepEventReason =
  | "Bootstrapped"
  | "NodeRejoined"
  | "NodeRestarted"
  | "VolumeResizing"
  | "VolumeReplaced"
  | "VolumeDeleted"
  | "ScalingStarted"
  | "ScalingCanceled"
  | "PodsScaled"
  | "BucketsConfigured"
  | "RestoreStarted"
  | "ClientsAdmitted";

/** What the operator does. controller/step-taker.ts does it. */
export type StepAction =
  /** Nothing to do until something changes. */
  | { readonly kind: "none" }
  /** Nothing can be done now; look again after `afterMs` at the latest. */
  | { readonly kind: "wait"; readonly afterMs: number }
  /** Asks one node to propose the first ring. */
  | {
      readonly kind: "bootstrap_ring";
      readonly via: string;
      readonly members: readonly string[];
      readonly clusterId: string;
    }
  /** Tells a node without ring and data to take the id of the member whose volume was lost. */
  | { readonly kind: "adopt_identity"; readonly pod: string; readonly id: string }
  /** Deletes a pod, so that its StatefulSet makes a new one. If a healthy pod is updated, it is evicted. */
  | {
      readonly kind: "restart_pod";
      readonly pod: string;
      readonly uid: string;
      readonly resourceVersion: string;
      readonly how: "evict" | "delete";
    }
  /** Asks for a larger volume. */
  | { readonly kind: "expand_claim"; readonly claim: string; readonly size: string }
  /** Deletes a StatefulSet but not its pods, because its claim template cannot be changed in place. */
  | { readonly kind: "replace_stateful_set"; readonly name: string; readonly uid: string }
  /** Asks a member for a ring change, on exactly the ring that was observed. */
  | ({ readonly kind: "begin_change"; readonly changeId: string } & SizeChange)
  /** Cancels a change that is no longer wanted. */
  | { readonly kind: "cancel_change"; readonly changeId: string; readonly via: string }
  /** Asks a member to set the whole list of bucket settings, on exactly the ring that was observed. */
  | {
      readonly kind: "set_buckets";
      readonly via: string;
      readonly epoch: number;
      readonly buckets: readonly BucketSettings[];
    }
  /** Makes the DynamoRestore that fills a new cluster. */
  | { readonly kind: "begin_restore" }
  /** Deletes that DynamoRestore with its Job, because the spec asks for another one. */
  | { readonly kind: "drop_restore"; readonly name: string; readonly uid: string }
  /** Lets the Service lead clients to the nodes. */
  | { readonly kind: "admit_clients" }
  /** Notes on a claim that its node has left and handed everything over. This proof outlives the pod. */
  | { readonly kind: "mark_claim"; readonly claim: string; readonly uid: string; readonly node: string }
  /** Changes the number of a StatefulSet's pods, if the StatefulSet is still as it was observed. */
  | {
      readonly kind: "scale_stateful_set";
      readonly name: string;
      readonly uid: string;
      readonly resourceVersion: string;
      readonly to: number;
    }
  /**
   * Gives a node a new volume, because the old one is lost for good or never came. Deletes its claim and its
   * pod, and Kubernetes makes new ones.
   */
  | {
      readonly kind: "replace_volume";
      readonly pod: string;
      /** Undefined if there is no pod. */
      readonly podUid: string | undefined;
      readonly claim: string;
      readonly claimUid: string;
      /** An unbound claim may get a volume at any moment. */
      readonly claimVersion: string;
    }
  /** Deletes the claim of a node that has left or never came up. Its pod is gone. */
  | {
      readonly kind: "delete_claim";
      readonly claim: string;
      readonly uid: string;
      readonly resourceVersion: string;
    };

/** A join or leave that the size asks for. */
export interface SizeChange {
  readonly type: "join" | "leave";
  /** Pod of the member that is asked. */
  readonly via: string;
  readonly generation: number;
  readonly epoch: number;
  readonly joining: readonly string[];
  readonly leaving: readonly string[];
  /** Pods of the nodes that join or leave, for people. */
  readonly pods: readonly string[];
}
