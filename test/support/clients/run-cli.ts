import { runCli } from "../../../cli/program.ts";

export interface CliRun {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

/** Runs the CLI in this process, with buffers instead of a terminal. */
export async function cli(
  args: readonly string[],
  { stdin, atTerminal = false }: { stdin?: string; atTerminal?: boolean } = {},
): Promise<CliRun> {
  const out: Buffer[] = [];
  let err = "";
  async function* input(): AsyncGenerator<Uint8Array> {
    if (stdin !== undefined) yield Buffer.from(stdin);
  }
  const code = await runCli(args, {
    stdin: input(),
    stdinIsTerminal: stdin === undefined || atTerminal,
    stdoutIsTerminal: atTerminal,
    stderrIsTerminal: atTerminal,
    out: (bytes) => void out.push(Buffer.from(bytes as Uint8Array)),
    flush: () => Promise.resolve(),
    err: (text) => (err += text),
    redraw: (line) => (err += `${line}\n`),
  });
  return { code, out: Buffer.concat(out).toString(), err };
}
