import { Command, CommanderError, Help } from "commander";
import { addGlobalOptions, collect, explainRefusedSecret, globalOptions } from "./global-options.ts";
import { readVersion } from "./installation.ts";
import {
  type CliIo,
  EXIT,
  type ExitCode,
  exitCodesHelp,
  reportError,
  UsageError,
  withSafeTerminal,
} from "./io.ts";

/** Runs the CLI with the given arguments and returns the exit code. Never throws or exits the process. */
export async function runCli(args: readonly string[], rawIo: CliIo): Promise<ExitCode> {
  const io = withSafeTerminal(rawIo);
  let code: ExitCode = EXIT.ok;
  const program = createProgram(io);
  try {
    checkEncoding(args);
    await addCommands(program, args, io, (chosen) => (code = chosen));
    rejectRepeatedOptions(program);
    program.commands.forEach(rejectUnknownSubcommands);
    await program.parseAsync(args, { from: "user" });
    return code;
  } catch (error) {
    // Commander has already printed its message. A request for help is not an error.
    if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.ok : EXIT.usage;
    const options = globalOptions(program);
    return reportError(explainRefusedSecret(error, options), io, options.output);
  }
}

function createProgram(io: CliIo): Command {
  const program = new Command("dynamokv")
    .description("Command-line interface for DynamoKV, a distributed key-value store.")
    .version(readVersion(), "--version", "print the version")
    .exitOverride()
    .configureOutput({
      writeOut: io.out,
      writeErr: io.err,
      outputError: (text, write) => write(hidePasswords(text)),
    })
    .showHelpAfterError("(see --help)")
    .addHelpText("after", `\n${exitCodesHelp}\n\n${examples}`);
  addGlobalOptions(program);
  return program.configureHelp({
    showGlobalOptions: true,
    subcommandTerm: (command) => command.name(),
    formatHelp: formatCommandsFirst,
  });
}

/** Commander quotes the arguments that it refuses. The value of an unknown option or a URL may hold a password. */
function hidePasswords(message: string): string {
  return message.replace(/('--[\w-]+)=.*'/s, "$1'").replace(/:\/\/.*@/s, "://***@");
}

/** Moves the options below the commands, because the global options alone fill a screen. */
function formatCommandsFirst(command: Command, help: Help): string {
  const sections = Help.prototype.formatHelp.call(help, command, help).trimEnd().split("\n\n");
  const rank = (section: string): number => Number(/^(?:Global )?Options:/.test(section));
  return `${sections.toSorted((a, b) => rank(a) - rank(b)).join("\n\n")}\n`;
}

/** Node.js replaces invalid UTF-8 in an argument with U+FFFD, which would alter a key or a value. */
function checkEncoding(args: readonly string[]): void {
  const index = args.findIndex((arg) => arg.includes("\uFFFD"));
  if (index !== -1)
    throw new UsageError(
      `argument ${index + 1} is not valid UTF-8; pass a binary value with --file or on stdin, and use the ` +
        "HTTP API for a binary key",
    );
}

/**
 * Commander keeps only the last value of a repeated option, so this makes conflicting values a usage error.
 * Lists, whose placeholders contain "..." or which use `collect`, accumulate instead.
 */
function rejectRepeatedOptions(command: Command): void {
  for (const option of command.options) {
    if (!option.required || option.flags.includes("...") || option.parseArg === collect) continue;
    let first: string | undefined;
    command.on(`option:${option.name()}`, (value: string) => {
      first ??= value;
      if (value !== first)
        throw new UsageError(`${option.long} takes one value, but was given both "${first}" and "${value}"`);
    });
  }
  command.commands.forEach(rejectRepeatedOptions);
}

/** Commander would pass an unknown name to the default subcommand, whose error is then about something else. */
function rejectUnknownSubcommands(command: Command): void {
  const names = command.commands.map((each) => each.name());
  command.hook("preSubcommand", ({ args: [word] }, { options }) => {
    if (word === undefined || names.includes(word)) return;
    if (options.some(({ long, short }) => [long, short].includes(word.split("=")[0]))) return;
    const problem = word.startsWith("-")
      ? `expected a command before '${word}'`
      : `unknown command '${word}'`;
    command.error(`error: ${problem}; choose one of ${names.join(", ")}`);
  });
}

/**
 * Loads only the named command, because loading all of them takes longer than a request. Help, completion and
 * suggestions for a mistyped name need every command.
 */
async function addCommands(program: Command, args: readonly string[], ...rest: CommandArgs): Promise<void> {
  const commandName = firstOperand(args);
  const commands = Object.entries(COMMANDS).flatMap(([heading, loaders]) =>
    Object.entries<Loader>(loaders).map(([name, load]) => ({ heading, name, load })),
  );
  const selected = commands.filter(({ name }) => name === commandName && name !== "completion");
  for (const { heading, load } of selected.length > 0 ? selected : commands) {
    program.commandsGroup(heading);
    (await load())(program, ...rest);
  }
  for (const command of program.commands)
    command.showHelpAfterError(`Usage: dynamokv ${command.name()} ${command.usage()} (see --help)`);
  // Added here so that it is listed in the last group.
  program.helpCommand(true);
}

/**
 * Returns the first argument that is not a global option or its value, or undefined if an option is invalid.
 */
function firstOperand(args: readonly string[]): string | undefined {
  const options = addGlobalOptions(new Command())
    .exitOverride()
    .configureOutput({ writeErr: () => undefined });
  try {
    return options.parseOptions([...args]).operands[0];
  } catch {
    return undefined;
  }
}

type CommandArgs = [io: CliIo, exit: (code: ExitCode) => void];
type Loader = () => Promise<(program: Command, ...rest: CommandArgs) => void>;

/** In the order that the help lists them. */
const COMMANDS = {
  "Key commands:": {
    put: async () => (await import("./commands/put.ts")).addPutCommand,
    get: async () => (await import("./commands/get.ts")).addGetCommand,
    delete: async () => (await import("./commands/delete.ts")).addDeleteCommand,
    renew: async () => (await import("./commands/renew.ts")).addRenewCommand,
    items: async () => (await import("./commands/items.ts")).addItemsCommand,
    doc: async () => (await import("./commands/doc.ts")).addDocCommand,
    inspect: async () => (await import("./commands/inspect.ts")).addInspectCommand,
    locate: async () => (await import("./commands/locate.ts")).addLocateCommand,
  },
  "Bulk commands:": {
    list: async () => (await import("./commands/list.ts")).addListCommand,
    export: async () => (await import("./commands/export.ts")).addExportCommand,
    import: async () => (await import("./commands/import.ts")).addImportCommand,
    changes: async () => (await import("./commands/changes.ts")).addChangesCommand,
  },
  "Backup and restore:": {
    backup: async () => (await import("./commands/backup.ts")).addBackupCommand,
    restore: async () => (await import("./commands/restore.ts")).addRestoreCommand,
  },
  "Monitoring:": {
    status: async () => (await import("./commands/status.ts")).addStatusCommand,
    doctor: async () => (await import("./commands/doctor.ts")).addDoctorCommand,
    top: async () => (await import("./commands/top.ts")).addTopCommand,
    console: async () => (await import("./commands/console.ts")).addConsoleCommand,
    bench: async () => (await import("./commands/bench.ts")).addBenchCommand,
  },
  "Cluster management:": {
    ring: async () => (await import("./commands/ring.ts")).addRingCommand,
    bucket: async () => (await import("./commands/bucket.ts")).addBucketCommand,
    user: async () => (await import("./commands/user.ts")).addUserCommand,
    repair: async () => (await import("./commands/repair.ts")).addRepairCommand,
    "acknowledge-loss": async () => (await import("./commands/ring-forget.ts")).addAcknowledgeLossCommand,
    "accept-stale-data": async () =>
      (await import("./commands/accept-stale-data.ts")).addAcceptStaleDataCommand,
    "quarantine-records": async () =>
      (await import("./commands/quarantine-records.ts")).addQuarantineRecordsCommand,
  },
  "Running nodes:": {
    local: async () => (await import("./commands/local.ts")).addLocalCommand,
    dev: async () => (await import("./commands/dev.ts")).addDevCommand,
    secret: async () => (await import("./commands/secret.ts")).addSecretCommand,
    node: async () => (await import("./commands/servers.ts")).addNodeCommand,
    operator: async () => (await import("./commands/servers.ts")).addOperatorCommand,
  },
  "Other:": {
    completion: async () => (await import("./commands/completion.ts")).addCompletionCommand,
  },
} satisfies Record<string, Record<string, Loader>>;

const examples = `Examples:
  dynamokv local up --nodes 3
  dynamokv put carts alice '["book"]'
  dynamokv get carts alice
  dynamokv get carts alice --output json --endpoint http://10.0.0.7:8080
  dynamokv list carts
  dynamokv locate carts alice
  dynamokv status`;
