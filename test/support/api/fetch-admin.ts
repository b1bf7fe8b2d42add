/** GETs JSON from the admin API. Rejects on an error status or after 30 s. */
export async function fetchAdmin<T>({ admin }: { readonly admin: string }, path: string): Promise<T> {
  const response = await fetch(`http://${admin}/admin/v1/${path}`, { signal: AbortSignal.timeout(30_000) });
  if (!response.ok) throw new Error(`${path}: ${response.status} ${await response.text()}`);
  return (await response.json()) as T;
}
