import type { ComponentChildren } from "preact";
import { session } from "./session.tsx";
import { useStore } from "./store.tsx";

interface ChangeControlsProps {
  /** What the controls do, as in "change the membership". */
  readonly purpose: string;
  readonly children: ComponentChildren;
}

/** Shows controls that change the cluster to a user who may use them, and tells anyone else what they need. */
export function ChangeControls({ purpose, children }: ChangeControlsProps) {
  const { permissions } = useStore(session);
  if (permissions?.admin === "write") return <>{children}</>;
  return (
    <p class="note">
      To {purpose},{" "}
      {permissions === undefined ? <a href="#data">sign in</a> : "you need more than read-only access"}.
    </p>
  );
}
