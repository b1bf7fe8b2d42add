import { createHash, randomBytes } from "node:crypto";
import { type Command, Option } from "commander";
import { askAny } from "../../client/admin.ts";
import type { AccessRules, AccessUser, BucketPermissions } from "../../common/api/auth.ts";
import { changeAccess, type ChangedAccess } from "../acl.ts";
import { parseSeconds } from "../duration.ts";
import { globalOptions, type GlobalOptions, openAdmins, readAdminToken } from "../global-options.ts";
import { type CliIo, closing, EXIT, type ExitCode, UsageError } from "../io.ts";
import { formatTable } from "../output.ts";

/** `dynamokv user`: manages users and their bucket permissions. */
export function addUserCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const user = program.command("user").description("show and change who may read and write which buckets");
  const commands = new UserCommands(io, exit);
  user
    .command("list", { isDefault: true })
    .description("show the users, and what each may do")
    .action((_: unknown, command: Command) => commands.list(globalOptions(command)));
  withRights(user.command("add").description("create a user, and print the password").argument("<name>"))
    .addHelpText("after", addHelp)
    .action((name: string, given: Given, command: Command) =>
      commands.add(name, given, globalOptions(command)),
    );
  withRights(
    user.command("set").description("replace what a user may do; the password stays").argument("<name>"),
  )
    .addHelpText("after", "\nExample:\n  dynamokv user set checkout --write 'carts-*'")
    .action((name: string, given: Given, command: Command) =>
      commands.set(name, given, globalOptions(command)),
    );
  user
    .command("rotate")
    .description("give a user a new password, and print it")
    .argument("<name>")
    .addOption(
      new Option("--keep <duration>", "how long the old one is good")
        .default(DAY_SECONDS, "1d")
        .argParser(parseSeconds),
    )
    .addHelpText("after", "\nExample:\n  dynamokv user rotate checkout --keep 1h")
    .action((name: string, { keep }: { keep: number }, command: Command) =>
      commands.rotate(name, keep, globalOptions(command)),
    );
  user
    .command("remove")
    .description("remove a user")
    .argument("<name>")
    .addHelpText("after", "\nExample:\n  dynamokv user remove checkout")
    .action((name: string, _: unknown, command: Command) => commands.remove(name, globalOptions(command)));
  user
    .command("anonymous")
    .description("say what clients without a password may do")
    .argument("<right>", "none, read or write")
    .addHelpText("after", "\nExample:\n  dynamokv user anonymous none")
    .action((right: string, _: unknown, command: Command) =>
      commands.anonymous(right, globalOptions(command)),
    );
}

/** Comma-separated lists of buckets. */
interface Given {
  readonly read?: string;
  readonly write?: string;
}

const DAY_SECONDS = 86_400;
const PASSWORD_BYTES = 32;

function withRights(command: Command): Command {
  return command
    .option("--read <bucket,...>", "buckets to read; a final * stands for any ending")
    .option("--write <bucket,...>", "buckets to read and write");
}

class UserCommands {
  readonly #io: CliIo;
  readonly #exit: (code: ExitCode) => void;

  constructor(io: CliIo, exit: (code: ExitCode) => void) {
    this.#io = io;
    this.#exit = exit;
  }

  async list(options: GlobalOptions): Promise<void> {
    const admins = await openAdmins(options, await readAdminToken(options));
    await closing(admins, async () => {
      const { rules } = await askAny(admins, (admin) => admin.access());
      this.#show(rules, options);
      this.#exit(EXIT.ok);
    });
  }

  async add(name: string, given: Given, options: GlobalOptions): Promise<void> {
    const buckets = bucketsIn(given);
    const password = newPassword();
    const changed = await this.#change(options, (users) => {
      if (Object.hasOwn(users, name))
        throw new UsageError(
          `there is a user ${name}: change it with \`dynamokv user set\` or \`user rotate\``,
        );
      return { ...users, [name]: { passwords: [{ sha256: hashOf(password) }], buckets } };
    });
    this.#showPassword(name, password, options);
    const { anonymous } = changed.rules;
    if (anonymous !== "none")
      this.#io.err(
        `Clients without a password can still ${anonymous}. To end that: dynamokv user anonymous none\n`,
      );
  }

  async set(name: string, given: Given, options: GlobalOptions): Promise<void> {
    const buckets = bucketsIn(given);
    const { rules } = await this.#change(options, (users) => ({
      ...users,
      [name]: { ...known(users, name), buckets },
    }));
    this.#show(rules, options);
  }

  async rotate(name: string, keepSeconds: number, options: GlobalOptions): Promise<void> {
    const password = newPassword();
    const until = new Date(Date.now() + keepSeconds * 1_000).toISOString();
    await this.#change(options, (users) => {
      const { buckets, passwords } = known(users, name);
      // Keep only the most recent password, and never extend an earlier expiry.
      const [latest] = passwords;
      const old = {
        ...latest!,
        until: latest!.until !== undefined && latest!.until < until ? latest!.until : until,
      };
      return { ...users, [name]: { buckets, passwords: [{ sha256: hashOf(password) }, old] } };
    });
    this.#showPassword(name, password, options);
  }

  async remove(name: string, options: GlobalOptions): Promise<void> {
    const { rules } = await this.#change(options, (users) => {
      known(users, name);
      return Object.fromEntries(Object.entries(users).filter(([each]) => each !== name));
    });
    this.#show(rules, options);
  }

  async anonymous(right: string, options: GlobalOptions): Promise<void> {
    if (right !== "none" && right !== "read" && right !== "write")
      throw new UsageError("say what they may do: none, read or write");
    const { rules } = await this.#change(options, (users) => users, right);
    this.#show(rules, options);
  }

  async #change(
    options: GlobalOptions,
    change: (users: AccessRules["users"]) => AccessRules["users"],
    anonymous?: AccessRules["anonymous"],
  ): Promise<ChangedAccess> {
    const admins = await openAdmins(options, await readAdminToken(options));
    let changed!: ChangedAccess;
    await closing(admins, async () => {
      changed = await changeAccess(admins, (rules) => ({
        anonymous: anonymous ?? rules.anonymous,
        users: change(rules.users),
      }));
    });
    if (changed.late.length > 0)
      this.#io.err(`Not there yet: ${changed.late.join(", ")}. It counts there as soon as they are back.\n`);
    this.#exit(EXIT.ok);
    return changed;
  }

  #show(rules: AccessRules, { output }: GlobalOptions): void {
    this.#io.out(output === "json" ? `${JSON.stringify(rules)}\n` : tableOf(rules));
  }

  #showPassword(user: string, password: string, { output }: GlobalOptions): void {
    if (output === "json") this.#io.out(`${JSON.stringify({ user, password })}\n`);
    else this.#io.out(`DYNAMOKV_USER=${user}\nDYNAMOKV_PASSWORD=${password}\n`);
  }
}

function known(users: AccessRules["users"], name: string): AccessUser {
  const user = Object.hasOwn(users, name) ? users[name] : undefined;
  if (user === undefined) throw new UsageError(`there is no user ${name}: see \`dynamokv user list\``);
  return user;
}

function bucketsIn({ read = "", write = "" }: Given): readonly BucketPermissions[] {
  const names = (text: string): string[] => text.split(",").flatMap((name) => name.trim() || []);
  const buckets = [
    ...names(write).map((name): BucketPermissions => ({ name, can: ["read", "write"] })),
    ...names(read).map((name): BucketPermissions => ({ name, can: ["read"] })),
  ];
  if (buckets.length === 0)
    throw new UsageError("name a bucket, such as --write 'carts-*'; --write '*' means all");
  return buckets;
}

function newPassword(): string {
  return randomBytes(PASSWORD_BYTES).toString("base64url");
}

function hashOf(password: string): string {
  return createHash("sha256").update(password).digest("hex");
}

function tableOf({ anonymous, users }: AccessRules): string {
  const rows = Object.entries(users).map(([name, { passwords, buckets }]) => [
    name,
    String(passwords.length),
    namesOf(buckets, (can) => !can.includes("write")),
    namesOf(buckets, (can) => can.includes("write")),
  ]);
  const table =
    rows.length === 0 ? "" : formatTable(["USER", "PASSWORDS", "READS", "READS AND WRITES"], rows);
  return `${table}Clients without a password may ${MAY[anonymous]}.\n`;
}

const MAY = { none: "do nothing", read: "read everything", write: "read and write everything" } as const;

function namesOf(buckets: readonly BucketPermissions[], isMeant: (can: BucketPermissions["can"]) => boolean): string {
  const names = buckets.filter(({ can }) => isMeant(can)).map(({ name }) => name);
  return names.length === 0 ? "-" : names.join(",");
}

const addHelp = `
The password is shown only once. Nodes keep its hash.

Examples:
  dynamokv user add checkout --write 'carts-*' --read prices
  dynamokv user add admin --write '*'`;
