/** A read that has failed. Nothing repeats it unless the user does. */
export function Failure({ message, onRetry }: { readonly message: string; readonly onRetry: () => void }) {
  return (
    <p role="alert">
      <span class="warning">{message}</span>{" "}
      <button type="button" class="action" onClick={onRetry}>
        Try again
      </button>
    </p>
  );
}

/** For a listing with a page that has `unreadable`. */
export function GapWarning() {
  return (
    <p class="warning" role="alert">
      This list may be incomplete, because the cluster has keys without an intact copy. Run{" "}
      <code>dynamokv doctor</code>.
    </p>
  );
}
