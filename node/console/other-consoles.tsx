import type { AdminCluster } from "../../common/api/cluster.ts";
import { currentToken } from "./session.tsx";

const MAX_LINKS = 3;

/** Says how to reach the console on another node, after this one has stopped responding. */
export function OtherConsoles({ cluster: { nodes, reportedBy } }: { readonly cluster: AdminCluster }) {
  const { protocol, port, hash } = window.location;
  const own = nodes.find(({ name }) => name === reportedBy)?.adminAddress;
  const others = nodes.filter(({ adminAddress }) => adminAddress !== undefined && adminAddress !== own);
  // A browser that reaches this node through a forwarded port or a proxy is unlikely to reach the others directly.
  if (own === undefined || new URL(`${protocol}//${own}`).port !== port || others.length === 0)
    return (
      <>
        For a link to another node, run <code>dynamokv console</code>, or in Kubernetes{" "}
        <code>kubectl dynamokv CLUSTER console</code>.
      </>
    );
  const token = currentToken();
  const fragment = token === undefined ? hash : `#token=${token}`;
  return (
    <>
      Open the console on{" "}
      {others.slice(0, MAX_LINKS).map(({ id, name, adminAddress }, i) => (
        <span key={id}>
          {i > 0 && " or "}
          <a href={`${protocol}//${adminAddress}/console/${fragment}`}>{name}</a>
        </span>
      ))}
      .
    </>
  );
}
