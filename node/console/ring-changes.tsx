import { useState } from "preact/hooks";
import type { AdminCluster } from "../../common/api/cluster.ts";
import type { RingPlan } from "../../common/api/ring.ts";
import { formatBytes } from "../../common/format.ts";
import { act, isSignedIn } from "./ask.tsx";

interface RingChangesProps {
  readonly cluster: AdminCluster;
  /** The ID of the node selected in the table. */
  readonly chosen: string | undefined;
}

/**
 * Controls for adding and removing nodes. The user previews the plan before starting a change, and can cancel
 * it.
 */
export function RingChanges({ cluster, chosen }: RingChangesProps) {
  const [plan, setPlan] = useState<RingPlan>();
  const [problem, setProblem] = useState("");
  const { change, nodes } = cluster;
  const nameOf = (id: string): string => nodes.find((node) => node.id === id)?.name ?? id;
  const outside = nodes.flatMap(({ member, answered, id }) => (member === "none" && answered ? [id] : []));
  const joining = outside.filter((id) => id === chosen || !outside.includes(chosen ?? ""));
  const leaving = nodes.find(({ member, id }) => member === "active" && id === chosen);

  const look = async (type: "join" | "leave", ids: readonly string[]): Promise<void> => {
    const who = type === "join" ? { joining: ids } : { leaving: ids };
    const answer = await act<RingPlan>("/admin/v1/ring/plan", { type, ...who });
    setProblem("error" in answer ? answer.error : "");
    setPlan("error" in answer ? undefined : answer);
  };
  const begin = async (planned: RingPlan): Promise<void> => {
    const { type, epoch } = planned;
    const asked = { type, joining: planned.joining, leaving: planned.leaving, epoch };
    const changeId = `console-${crypto.randomUUID()}`;
    const answer = await act("/admin/v1/ring/changes", { ...asked, changeId });
    setProblem("error" in answer ? answer.error : "");
    setPlan(undefined);
  };
  const cancel = async (changeId: string): Promise<void> => {
    const answer = await act("/admin/v1/ring/changes/cancel", { changeId });
    setProblem("error" in answer ? answer.error : "");
  };

  return (
    <section class="card">
      <h2>{change === null ? "Who belongs to the ring?" : "The ring changes"}</h2>
      {change !== null && (
        <>
          <progress max={change.total} value={change.moved} aria-label="Copies that are there" />
          <p>
            {change.moved} of {change.total} copies are there.{" "}
            {change.waitingFor !== "" && `It waits: ${change.waitingFor}.`}
          </p>
        </>
      )}
      {!isSignedIn() ? (
        <p class="note">
          To change it, sign in with the address that <code>dynamokv console</code> prints.
        </p>
      ) : change !== null ? (
        <p>
          {change.phase === "transfer" && (
            <button type="button" class="action" onClick={() => void cancel(change.changeId)}>
              Take it back
            </button>
          )}
        </p>
      ) : plan === undefined ? (
        <>
          <p class="choice">
            {joining.length > 0 && (
              <button type="button" onClick={() => void look("join", joining)}>
                Let {joining.length === 1 ? nameOf(joining[0]!) : `all ${joining.length}`} join…
              </button>
            )}
            {leaving !== undefined && (
              <button type="button" onClick={() => void look("leave", [leaving.id])}>
                Let {leaving.name} leave…
              </button>
            )}
          </p>
          {leaving === undefined && <p class="note">To let a node leave, choose it in the list above.</p>}
        </>
      ) : (
        <>
          <p role="status">
            {[...plan.joining, ...plan.leaving].map(nameOf).join(", ")} {plan.type}
            {plan.joining.length + plan.leaving.length === 1 && "s"}: {plan.transfers.length} copies of
            partitions move{plan.bytesMoved !== null && `, about ${formatBytes(plan.bytesMoved)}`}. Reads and
            writes go on meanwhile.
          </p>
          <p class="note">
            In Kubernetes, change <code>spec.size</code> instead: the operator decides who is a member.
          </p>
          <p class="choice">
            <button type="button" onClick={() => void begin(plan)}>
              Begin
            </button>
            <button type="button" onClick={() => setPlan(undefined)}>
              Change nothing
            </button>
          </p>
        </>
      )}
      {problem !== "" && (
        <p class="trouble" role="alert">
          {problem}
        </p>
      )}
    </section>
  );
}
