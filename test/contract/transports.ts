/** Which transports a case runs over. "either" means the client's default, for a case that is the same on both. */
export type Over = "plain" | "stream" | "both" | "either";

/** Declares a case's tests. */
export function itOver(
  { name, over }: { readonly name: string; readonly over: Over },
  hasStreams: boolean,
  run: (transport: Transport) => Promise<unknown>,
): void {
  if (hasStreams && over !== "plain")
    it(`${name} (stream)`, () => run({ isStreamed: true, stream: undefined }));
  if (over === "plain" || over === "both" || (over === "either" && !hasStreams))
    it(`${name} (plain)`, () => run({ isStreamed: false, stream: hasStreams ? false : undefined }));
}

export interface Transport {
  readonly isStreamed: boolean;
  /** For the driver. */
  readonly stream: false | undefined;
}
