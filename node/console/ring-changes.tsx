import { useState } from "preact/hooks";
import type { AdminCluster } from "../../common/api/cluster.ts";
import type { RingPlan } from "../../common/api/ring.ts";
import { formatBytes } from "../../common/format.ts";
import { callAdmin, randomId } from "./api.tsx";
import { ChangeControls } from "./change-controls.tsx";
import { useAction } from "./use-action.tsx";

interface RingChangesProps {
  readonly cluster: AdminCluster;
  /** The ID of the node selected in the table. */
  readonly selected: string | undefined;
}

/**
 * Controls for adding and removing nodes. The user previews the plan before starting a change, and can cancel
 * it.
 */
export function RingChanges({ cluster, selected }: RingChangesProps) {
  const [previewed, setPlan] = useState<RingPlan>();
  const [error, setError] = useState("");
  const [isBusy, action] = useAction();
  const { change, nodes, ring } = cluster;
  // The cluster's state is cached, so it can be older than the plan.
  const plan = previewed !== undefined && previewed.epoch >= (ring?.epoch ?? 0) ? previewed : undefined;
  const nameOf = (id: string): string => nodes.find((node) => node.id === id)?.name ?? id;
  const nonMemberIds = nodes.flatMap(({ membership, responded, id }) =>
    membership === "none" && responded ? [id] : [],
  );
  const joining = nonMemberIds.filter((id) => id === selected || !nonMemberIds.includes(selected ?? ""));
  const leaving = nodes.find(({ membership, id }) => membership === "active" && id === selected);

  const preview = async (type: "join" | "leave", ids: readonly string[]): Promise<void> => {
    const nodeIds = type === "join" ? { joining: ids } : { leaving: ids };
    const response = await callAdmin("planRingChange", { type, ...nodeIds });
    setError("error" in response ? response.error : "");
    setPlan("error" in response ? undefined : response);
  };
  const start = async (planned: RingPlan): Promise<void> => {
    const { type, epoch } = planned;
    const request = { type, joining: planned.joining, leaving: planned.leaving, epoch };
    const response = await callAdmin("beginRingChange", { ...request, changeId: randomId() });
    setError("error" in response ? response.error : "");
    setPlan(undefined);
  };
  const cancel = async (changeId: string): Promise<void> => {
    const response = await callAdmin("cancelRingChange", { changeId });
    setError("error" in response ? response.error : "");
  };

  return (
    <section class="card">
      <h2>{change === null ? "Ring membership" : "Ring change in progress"}</h2>
      {change !== null && (
        <>
          <progress max={change.total} value={change.moved} aria-label="Replicas transferred" />
          <p>
            {change.moved} of {change.total} partition replicas transferred.{" "}
            {change.waitingFor !== "" && `Waiting: ${change.waitingFor}.`}
          </p>
        </>
      )}
      <ChangeControls purpose="change the membership">
        {change !== null ? (
          <p>
            {change.phase === "transfer" && (
              <button
                type="button"
                class="action"
                disabled={isBusy}
                onClick={action(() => cancel(change.changeId))}
              >
                Cancel change
              </button>
            )}
          </p>
        ) : plan === undefined ? (
          <>
            <p class="choice">
              {joining.length > 0 && (
                <button type="button" disabled={isBusy} onClick={action(() => preview("join", joining))}>
                  Add {joining.length === 1 ? nameOf(joining[0]!) : `all ${joining.length}`} to the ring…
                </button>
              )}
              {leaving !== undefined && (
                <button
                  type="button"
                  disabled={isBusy}
                  onClick={action(() => preview("leave", [leaving.id]))}
                >
                  Remove {leaving.name} from the ring…
                </button>
              )}
            </p>
            {leaving === undefined && <p class="note">To remove a node, select it in the table above.</p>}
          </>
        ) : (
          <>
            <p role="status">
              {[...plan.joining, ...plan.leaving].map(nameOf).join(", ")} {plan.type}
              {plan.joining.length + plan.leaving.length === 1 && "s"}: {plan.transfers.length} partition
              replicas will move{plan.bytesMoved !== null && `, about ${formatBytes(plan.bytesMoved)}`}. Reads
              and writes continue during the change.
            </p>
            <p class="note">
              On Kubernetes, change <code>spec.size</code> instead, because the operator manages membership.
            </p>
            <p class="choice">
              <button type="button" disabled={isBusy} onClick={action(() => start(plan))}>
                Start
              </button>
              <button type="button" disabled={isBusy} onClick={action(() => setPlan(undefined))}>
                Discard plan
              </button>
            </p>
          </>
        )}
      </ChangeControls>
      {error !== "" && (
        <p class="warning" role="alert">
          {error}
        </p>
      )}
    </section>
  );
}
