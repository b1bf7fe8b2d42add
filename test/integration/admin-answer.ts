/** GETs JSON from the admin API. Rejects on an error status or after 30 s. */
export async function adminAnswer<T>({ admin }: { readonly admin: string }, path: string): Promise<T> {
  const answer = await fetch(`http://${admin}/admin/v1/${path}`, { signal: AbortSignal.timeout(30_000) });
  if (!answer.ok) throw new Error(`${path}: ${answer.status} ${await answer.text()}`);
  return (await answer.json()) as T;
}
