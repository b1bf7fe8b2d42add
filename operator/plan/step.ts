import type { BucketSettings } from "../../common/api/admin.ts";
import type { DynamoClusterStatus } from "../api/v1beta1/cluster.ts";

/**
 * The single action that a reconcile takes besides applying the desired objects. Every step is safe to repeat
 * and can be interrupted by a crash at any point, because the next reconcile observes the result and plans
 * again.
 */
export type Step = StepDescription & StepAction;

/** The human-readable side of a step, which is copied to conditions, status, events and the log. */
export interface StepDescription {
  /** The reason of the `Progressing` condition. */
  readonly reason: StepReason;
  /**
   * What the operator is doing or waiting for. It must be accurate both before and after the step executes.
   */
  readonly message: string;
  /** The value of `status.operation`, if the step is part of an operation. */
  readonly operation?: Operation;
  /** An event to record after the step has executed, with `message` as its note. */
  readonly event?: StepEvent;
}

export type StepReason =
  | "Idle"
  | "Paused"
  | "Blocked"
  | "Hibernating"
  | "Hibernated"
  | "Resuming"
  | "MigrationRefused"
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
  | "RetryingBackup"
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
  | "NodeForgotten"
  | "MembersReplacing"
  | "NodeRestarted"
  | "VolumeResizing"
  | "VolumeReplaced"
  | "VolumeMigrating"
  | "Hibernating"
  | "Resuming"
  | "VolumeDeleted"
  | "ScalingStarted"
  | "ScalingCanceled"
  | "PodsScaled"
  | "BucketsConfigured"
  | "BackupRetried"
  | "RestoreStarted"
  | "ClientsAdmitted";

/** The action of a step, which controller/step-executor.ts performs. */
export type StepAction =
  /** Nothing to do until something changes. */
  | { readonly kind: "none" }
  /** Nothing can be done now. Requeue after at most `afterMs`. */
  | { readonly kind: "wait"; readonly afterMs: number }
  /** Requests that one node propose the first ring. */
  | {
      readonly kind: "bootstrap_ring";
      readonly via: string;
      readonly members: readonly string[];
      readonly clusterId: string;
    }
  /** Assigns the ID of a member that lost its volume to a node that has no ring and no data. */
  | { readonly kind: "adopt_identity"; readonly pod: string; readonly id: string }
  /** Has a member forget departed nodes, conditional on the observed ring. */
  | {
      readonly kind: "forget_nodes";
      readonly via: string;
      readonly generation: number;
      readonly epoch: number;
      readonly nodes: readonly string[];
    }
  /** Deletes a pod so that its StatefulSet recreates it. A healthy pod is evicted instead. */
  | (ObservedPod & {
      readonly kind: "restart_pod";
      readonly method: "evict" | "delete";
      /** Other pods of its zone, which restart at the same time. */
      readonly alongWith: readonly ObservedPod[];
    })
  /** Changes the storage request of a PVC. */
  | { readonly kind: "expand_claim"; readonly claim: string; readonly size: string }
  /** Deletes a StatefulSet and orphans its pods, because its PVC template is immutable. */
  | { readonly kind: "replace_stateful_set"; readonly name: string; readonly uid: string }
  /** Deletes the StatefulSet of a retired zone, provided that it is unchanged since it was observed. */
  | {
      readonly kind: "delete_stateful_set";
      readonly name: string;
      readonly uid: string;
      readonly resourceVersion: string;
    }
  /** Requests a ring change from a member, conditional on the observed ring. */
  | ({ readonly kind: "begin_change"; readonly changeId: string } & SizeChange)
  /** Cancels a ring change that is no longer desired. */
  | { readonly kind: "cancel_change"; readonly changeId: string; readonly via: string }
  /** Replaces all bucket settings through a member, conditional on the observed ring. */
  | {
      readonly kind: "set_buckets";
      readonly via: string;
      readonly epoch: number;
      readonly buckets: readonly BucketSettings[];
    }
  /** Creates a Job with this name from the backup CronJob. */
  | { readonly kind: "retry_backup"; readonly job: string }
  /** Creates the DynamoRestore for `spec.restoreFrom`. */
  | { readonly kind: "begin_restore" }
  /** Deletes that DynamoRestore and its Job, because `spec.restoreFrom` has changed. */
  | { readonly kind: "drop_restore"; readonly name: string; readonly uid: string }
  /** Updates the client Service to select the nodes. */
  | { readonly kind: "admit_clients" }
  /** Records on a PVC that its node has left and handed off all its data. The record outlives the pod. */
  | { readonly kind: "mark_claim"; readonly claim: string; readonly uid: string; readonly node: string }
  /** Changes a StatefulSet's replica count, provided that it is unchanged since it was observed. */
  | {
      readonly kind: "scale_stateful_set";
      readonly name: string;
      readonly uid: string;
      readonly resourceVersion: string;
      readonly to: number;
      /** The pod count to record for resuming. Null removes the record. */
      readonly hibernatedPods?: number | null;
    }
  /**
   * Deletes a node's PVC and pod so that Kubernetes recreates them, because the volume is permanently lost,
   * was never provisioned or must move (migration.ts).
   */
  | {
      readonly kind: "replace_volume";
      readonly pod: string;
      /** Undefined if the pod does not exist. */
      readonly podUid: string | undefined;
      /** The node is running, so it is evicted and shuts down gracefully. */
      readonly isServing?: true;
      readonly claim: string;
      readonly claimUid: string;
      /** Needed as a precondition because an unbound PVC can become bound at any time. */
      readonly claimVersion: string;
    }
  /** Deletes the PVC of a node that has left or never started, after its pod is gone. */
  | {
      readonly kind: "delete_claim";
      readonly claim: string;
      readonly uid: string;
      readonly resourceVersion: string;
    };

/** The exact version of a pod that the planner saw. */
export interface ObservedPod {
  readonly pod: string;
  readonly uid: string;
  readonly resourceVersion: string;
}

/** A ring change that the desired size requires. */
export interface SizeChange {
  readonly type: "join" | "leave" | "replace";
  /** Pod of the member that receives the request. */
  readonly via: string;
  readonly generation: number;
  readonly epoch: number;
  readonly joining: readonly string[];
  readonly leaving: readonly string[];
  /** Pods of the joining nodes, or else of the leaving ones, for messages. Forgotten members have none. */
  readonly pods: readonly string[];
}
