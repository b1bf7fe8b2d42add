import { eventually } from "../until.ts";

/** `eventually` for fields of Kubernetes objects, which are undefined until they are set. */
export async function until<T>(
  what: string,
  timeoutMs: number,
  poll: () => Promise<T | undefined>,
): Promise<T> {
  const attempt = async (): Promise<{ value: T } | false> => {
    const value = await poll();
    return value !== undefined && { value };
  };
  return (await eventually(what, attempt, { timeoutMs })).value;
}
