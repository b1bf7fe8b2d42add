import type { Command } from "commander";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";

/**
 * `dynamokv completion SHELL`: prints a completion script for the commands and options that `--help` shows.
 */
export function addCompletionCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const completion = program
    .command("completion")
    .description("print a script that completes commands and options in your shell")
    .addHelpText("after", `\n${INSTALL}`);
  for (const [shell, scriptOf] of Object.entries(completionScripts))
    completion
      .command(shell)
      .description(`for ${shell}`)
      .action(() => {
        io.out(scriptOf(commandsOf(program, program.name())));
        exit(EXIT.ok);
      });
}

const INSTALL = `Load it at each start of your shell:
  bash, in ~/.bashrc:                     source <(dynamokv completion bash)
  zsh, in ~/.zshrc, after compinit:       source <(dynamokv completion zsh)
  fish, in ~/.config/fish/config.fish:    dynamokv completion fish | source`;

/** Collects a command and, recursively, the subcommands that its help shows. */
function commandsOf(command: Command, path: string): CompletedCommand[] {
  const help = command.createHelp();
  const subcommands = help.visibleCommands(command);
  const options = [...help.visibleOptions(command), ...help.visibleGlobalOptions(command)];
  const offers = [
    ...subcommands.map((each) => ({ word: each.name(), meaning: each.description() })),
    ...options.map(({ long, short, description }) => ({ word: long ?? short ?? "", meaning: description })),
  ];
  const below = subcommands.filter((each) => each.name() !== "help");
  return [{ path, offers }, ...below.flatMap((each) => commandsOf(each, `${path} ${each.name()}`))];
}

/** A command and the words that may follow it. */
export interface CompletedCommand {
  /** The full command path, such as "dynamokv ring bootstrap". */
  readonly path: string;
  readonly offers: readonly { readonly word: string; readonly meaning: string }[];
}

/**
 * A script generator for each shell. Every script determines the current command from the words typed so far
 * and offers its completions. Words that are not subcommands, such as a bucket name, are ignored.
 */
const completionScripts: Readonly<
  Record<"bash" | "zsh" | "fish", (commands: readonly CompletedCommand[]) => string>
> = {
  bash: (commands) => `_dynamokv() {
  local at=dynamokv offers='' i
  for ((i = 1; i < COMP_CWORD; i++)); do
    case "$at \${COMP_WORDS[i]}" in
      ${pathsBelow(commands).map(quoted).join(" | ")}) at="$at \${COMP_WORDS[i]}" ;;
    esac
  done
  case "$at" in
${commands.map(({ path, offers }) => `    ${quoted(path)}) offers=${quoted(offers.map(({ word }) => word).join(" "))} ;;\n`).join("")}  esac
  COMPREPLY=($(compgen -W "$offers" -- "\${COMP_WORDS[COMP_CWORD]}"))
}
complete -o default -F _dynamokv dynamokv
`,
  zsh: (commands) => `_dynamokv() {
  local at=dynamokv word
  local -a offers
  for word in "\${(@)words[2,CURRENT-1]}"; do
    case "$at $word" in
      ${pathsBelow(commands).map(quoted).join(" | ")}) at="$at $word" ;;
    esac
  done
  case "$at" in
${commands.map(({ path, offers }) => `    ${quoted(path)}) offers=(${offers.map(described).join(" ")}) ;;\n`).join("")}  esac
  _describe dynamokv offers || _files
}
compdef _dynamokv dynamokv
`,
  fish: (commands) => `function __dynamokv_at
  set -l at dynamokv
  for word in (commandline -opc)[2..-1]
    switch "$at $word"
      case ${pathsBelow(commands).map(quoted).join(" ")}
        set at "$at $word"
    end
  end
  test "$at" = "$argv"
end
${commands
  .flatMap(({ path, offers }) =>
    offers.map(({ word, meaning }) => {
      const what = word.startsWith("--") ? `-l ${word.slice(2)}` : `-f -a ${word}`;
      return `complete -c dynamokv -n '__dynamokv_at ${path}' ${what} -d ${quoted(meaning)}\n`;
    }),
  )
  .join("")}`,
};

function pathsBelow(commands: readonly CompletedCommand[]): string[] {
  return commands.slice(1).map(({ path }) => path);
}

/** zsh separates a word from its description at the first colon. */
function described({ word, meaning }: CompletedCommand["offers"][number]): string {
  return quoted(`${word.replaceAll(":", String.raw`\:`)}:${meaning}`);
}

/**
 * Single-quotes a word. All three shells parse the result the same way, provided the word has no backslash.
 */
function quoted(text: string): string {
  return `'${text.replaceAll("'", String.raw`'\''`)}'`;
}
