import type { AdminCluster } from "../contract/cluster-types.ts";
import { isAway } from "../contract/cluster-verdict.ts";
import { NodeChip } from "./node-chip.tsx";
import type { Colours } from "./nodes-page.tsx";
import { beliefOf, unreachedGroups } from "./reach.ts";

const NAMED_MAX = 12;

/** Which node believes which one up. It explains a netsplit at one look. */
export function ReachTable({
  cluster: { askedNode, nodes },
  colours,
}: {
  readonly cluster: AdminCluster;
  readonly colours: Colours;
}) {
  // Both sides of a netsplit stand together, so they are two blocks.
  const sorted = nodes.toSorted((a, b) => Number(isAway(a)) - Number(isAway(b)));
  const chip = (id: string, name: string) => <NodeChip name={name} colour={colours.get(id)} />;
  return (
    <section class="card">
      <h2>Who reaches whom?</h2>
      <div class="scroll" tabIndex={0}>
        <table class="matrix">
          <thead>
            <tr>
              <td />
              {sorted.map(({ id, name }) => (
                <th key={id} scope="col">
                  {chip(id, name)}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {sorted.map((from) => (
              <tr key={from.id}>
                <th scope="row">{chip(from.id, from.name)}</th>
                {sorted.map((of) => {
                  const belief = beliefOf(askedNode, from, of);
                  return (
                    <td key={of.id} class={belief}>
                      {belief}
                    </td>
                  );
                })}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <p class="note">As {askedNode} has heard it. A node that is away can tell it nothing.</p>
    </section>
  );
}

/** The same for many nodes: only the nodes that others do not reach. */
export function UnreachedList({ cluster }: { readonly cluster: AdminCluster }) {
  const groups = unreachedGroups(cluster);
  const present = cluster.nodes.filter((node) => !isAway(node)).map(({ name }) => name);
  return (
    <section class="card">
      <h2>
        {groups.length === 0 ? "Every node reaches every other one" : "Which nodes do not reach each other?"}
      </h2>
      {groups.map(({ nodes, by }) => {
        const others = present.filter((name) => !nodes.includes(name));
        return (
          <p key={by.join()}>
            <strong>{named(nodes)}</strong> {nodes.length === 1 ? "is" : "are"} not reached by{" "}
            {by.length >= others.length ? `any of the ${others.length} other nodes` : named(by)}.
          </p>
        );
      })}
    </section>
  );
}

function named(names: readonly string[]): string {
  const more = names.length - NAMED_MAX;
  return names.slice(0, NAMED_MAX).join(", ") + (more > 0 ? ` and ${more} more` : "");
}
