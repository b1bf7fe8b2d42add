/** A node's name next to a dot in its color. */
export function NodeChip({ name, color }: { readonly name: string; readonly color: string | undefined }) {
  return (
    <span class="chip">
      <svg viewBox="0 0 10 10" aria-hidden="true">
        <circle cx="5" cy="5" r="5" fill={color ?? "gray"} />
      </svg>
      {name}
    </span>
  );
}
