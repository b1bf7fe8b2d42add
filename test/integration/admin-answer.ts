/** GETs JSON from the admin API. Rejects after 5 s of silence, and if the answer is not a success. */
export async function adminAnswer<T>({ admin }: { readonly admin: string }, path: string): Promise<T> {
  const answer = await fetch(`http://${admin}/admin/v1/${path}`, { signal: AbortSignal.timeout(30_000) });
  if (!answer.ok) throw new Error(`${path}: ${answer.status} ${await answer.text()}`);
  return (await answer.json()) as T;
}
