import type { Command } from "commander";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";

/**
 * `dynamokv completion SHELL`: prints a completion script for the commands and options that `--help` shows.
 */
export function addCompletionCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const completion = program
    .command("completion")
    .description("print a shell completion script")
    .addHelpText("after", `\n${INSTALL_HELP}`);
  for (const [shell, generateScript] of Object.entries(completionScripts))
    completion
      .command(shell)
      .description(`print the script for ${shell}`)
      .action(() => {
        io.out(generateScript(collectCommands(program, program.name())));
        exit(EXIT.ok);
      });
}

const INSTALL_HELP = `Load the script from your shell's startup file:
  bash, in ~/.bashrc:                     source <(dynamokv completion bash)
  zsh, in ~/.zshrc, after compinit:       source <(dynamokv completion zsh)
  fish, in ~/.config/fish/config.fish:    dynamokv completion fish | source`;

/** Collects a command and, recursively, the subcommands that its help shows. */
function collectCommands(command: Command, path: string): CommandCompletions[] {
  const help = command.createHelp();
  const subcommands = help.visibleCommands(command);
  const options = [...help.visibleOptions(command), ...help.visibleGlobalOptions(command)];
  const completions = [
    ...subcommands.map((each) => ({ word: each.name(), description: each.description() })),
    ...options.map(({ long, short, description }) => ({ word: long ?? short ?? "", description })),
  ];
  const children = subcommands.filter((each) => each.name() !== "help");
  return [
    { path, completions },
    ...children.flatMap((each) => collectCommands(each, `${path} ${each.name()}`)),
  ];
}

/** A command and the words that may follow it. */
export interface CommandCompletions {
  /** The full command path, such as "dynamokv ring bootstrap". */
  readonly path: string;
  readonly completions: readonly { readonly word: string; readonly description: string }[];
}

/**
 * A script generator for each shell. Every script determines the current command from the words typed so far
 * and offers its completions. Words that are not subcommands, such as a bucket name, are ignored.
 */
const completionScripts: Readonly<
  Record<"bash" | "zsh" | "fish", (commands: readonly CommandCompletions[]) => string>
> = {
  bash: (commands) => `_dynamokv() {
  local at=dynamokv offers='' i
  for ((i = 1; i < COMP_CWORD; i++)); do
    case "$at \${COMP_WORDS[i]}" in
      ${subcommandPaths(commands).map(quote).join(" | ")}) at="$at \${COMP_WORDS[i]}" ;;
    esac
  done
  case "$at" in
${commands.map(({ path, completions }) => `    ${quote(path)}) offers=${quote(completions.map(({ word }) => word).join(" "))} ;;\n`).join("")}  esac
  COMPREPLY=($(compgen -W "$offers" -- "\${COMP_WORDS[COMP_CWORD]}"))
}
complete -o default -F _dynamokv dynamokv
`,
  zsh: (commands) => `_dynamokv() {
  local at=dynamokv word
  local -a offers
  for word in "\${(@)words[2,CURRENT-1]}"; do
    case "$at $word" in
      ${subcommandPaths(commands).map(quote).join(" | ")}) at="$at $word" ;;
    esac
  done
  case "$at" in
${commands.map(({ path, completions }) => `    ${quote(path)}) offers=(${completions.map(zshCompletion).join(" ")}) ;;\n`).join("")}  esac
  _describe dynamokv offers || _files
}
compdef _dynamokv dynamokv
`,
  fish: (commands) => `function __dynamokv_at
  set -l at dynamokv
  for word in (commandline -opc)[2..-1]
    switch "$at $word"
      case ${subcommandPaths(commands).map(quote).join(" ")}
        set at "$at $word"
    end
  end
  test "$at" = "$argv"
end
${commands
  .flatMap(({ path, completions }) =>
    completions.map(({ word, description }) => {
      const argument = word.startsWith("--") ? `-l ${word.slice(2)}` : `-f -a ${word}`;
      return `complete -c dynamokv -n '__dynamokv_at ${path}' ${argument} -d ${quote(description)}\n`;
    }),
  )
  .join("")}`,
};

function subcommandPaths(commands: readonly CommandCompletions[]): string[] {
  return commands.slice(1).map(({ path }) => path);
}

/** zsh separates a word from its description at the first colon. */
function zshCompletion({ word, description }: CommandCompletions["completions"][number]): string {
  return quote(`${word.replaceAll(":", String.raw`\:`)}:${description}`);
}

/**
 * Single-quotes a word. All three shells parse the result the same way, provided the word has no backslash.
 */
function quote(text: string): string {
  return `'${text.replaceAll("'", String.raw`'\''`)}'`;
}
