import { createHash, randomBytes } from "node:crypto";
import { type Command, Option } from "commander";
import { callAnyNode } from "../../client/admin.ts";
import type { AccessRules, AccessUser, BucketPermissions } from "../../common/api/auth.ts";
import { updateAcl, type AclUpdate } from "../acl.ts";
import { parseSeconds } from "../duration.ts";
import {
  collectList,
  globalOptions,
  type GlobalOptions,
  openAdmins,
  readAdminToken,
} from "../global-options.ts";
import { type CliIo, runAndClose, EXIT, type ExitCode, UsageError } from "../io.ts";
import { formatTable } from "../output.ts";

/** `dynamokv user`: manages users, administrators and their permissions. */
export function addUserCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const user = program.command("user").description("manage users and their bucket permissions");
  const commands = new UserCommands(io, exit);
  user
    .command("list", { isDefault: true })
    .description("list users and their permissions")
    .action((_: unknown, command: Command) => commands.list(globalOptions(command)));
  withPermissionOptions(
    user.command("add").description("create a user and print its password").argument("<name>"),
  )
    .addHelpText("after", addHelp)
    .action((name: string, flags: PermissionOptions, command: Command) =>
      commands.add(name, flags, globalOptions(command)),
    );
  withPermissionOptions(
    user
      .command("set")
      .description("replace a user's permissions; the password is unchanged")
      .argument("<name>"),
  )
    .addHelpText("after", "\nExample:\n  dynamokv user set checkout --write 'carts-*'")
    .action((name: string, flags: PermissionOptions, command: Command) =>
      commands.set(name, flags, globalOptions(command)),
    );
  user
    .command("rotate")
    .description("generate and print a new password for a user")
    .argument("<name>")
    .addOption(
      new Option("--grace-period <duration>", "how long the old password remains valid")
        .default(DAY_SECONDS, "1d")
        .argParser(parseSeconds),
    )
    .addHelpText("after", "\nExample:\n  dynamokv user rotate checkout --grace-period 1h")
    .action((name: string, { gracePeriod }: { gracePeriod: number }, command: Command) =>
      commands.rotate(name, gracePeriod, globalOptions(command)),
    );
  user
    .command("remove")
    .description("remove a user")
    .argument("<name>")
    .addHelpText("after", "\nExample:\n  dynamokv user remove checkout")
    .action((name: string, _: unknown, command: Command) => commands.remove(name, globalOptions(command)));
  user
    .command("anonymous")
    .description("set the permission of clients without a password")
    .argument("<permission>", "none, read or write")
    .addHelpText("after", "\nExample:\n  dynamokv user anonymous none")
    .action((permission: string, _: unknown, command: Command) =>
      commands.anonymous(permission, globalOptions(command)),
    );
}

interface PermissionOptions {
  readonly adminPermission?: AccessUser["admin"];
  /** Bucket names or patterns. */
  readonly read?: readonly string[];
  readonly write?: readonly string[];
}

const DAY_SECONDS = 86_400;
const PASSWORD_BYTES = 32;
/** A node accepts eight passwords per user. */
const MAX_OLD_PASSWORDS = 7;

function withPermissionOptions(command: Command): Command {
  return command
    .option("--read <bucket,...>", "buckets the user may read; a trailing * matches any suffix", collectList)
    .option("--write <bucket,...>", "buckets the user may read and write", collectList)
    .addOption(
      new Option(
        "--admin-permission <level>",
        "let the user inspect (read) or also change (write) the cluster and its users",
      ).choices(["read", "write"]),
    );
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
    await runAndClose(admins, async () => {
      const { rules } = await callAnyNode(admins, (admin) => admin.access());
      this.#show(rules, options);
      this.#exit(EXIT.ok);
    });
  }

  async add(name: string, flags: PermissionOptions, options: GlobalOptions): Promise<void> {
    const permissions = parsePermissions(flags);
    const password = newPassword();
    const result = await this.#change(options, (users) => {
      if (Object.hasOwn(users, name))
        throw new UsageError(
          `user ${name} already exists; change it with \`dynamokv user set\` or \`dynamokv user rotate\``,
        );
      return { ...users, [name]: { passwords: [{ sha256: hashPassword(password) }], ...permissions } };
    });
    this.#showPassword(name, password, options);
    const { anonymous } = result.rules;
    if (anonymous !== "none")
      this.#io.err(
        `Clients without a password can still ${anonymous}. To prevent that, run: dynamokv user ` +
          "anonymous none\n",
      );
  }

  async set(name: string, flags: PermissionOptions, options: GlobalOptions): Promise<void> {
    const permissions = parsePermissions(flags);
    let removed: string[] = [];
    const { rules } = await this.#change(options, (users) => {
      const user = requireUser(users, name);
      removed = user.buckets
        .map((old) => old.name)
        .filter((old) => !permissions.buckets.some((each) => each.name === old));
      if (user.admin !== undefined && permissions.admin === undefined) removed.push("the admin API");
      return { ...users, [name]: { passwords: user.passwords, ...permissions } };
    });
    if (removed.length > 0) this.#io.err(`Removed the permissions of ${name} for: ${removed.join(", ")}\n`);
    this.#show(rules, options);
  }

  async rotate(name: string, graceSeconds: number, options: GlobalOptions): Promise<void> {
    const password = newPassword();
    const expiresAt = new Date(Date.now() + graceSeconds * 1_000).toISOString();
    let revokesOlder = false;
    await this.#change(options, (users) => {
      const { passwords, ...permissions } = requireUser(users, name);
      // Keep only the current passwords, of which concurrent rotations leave several, and never extend an expiry.
      const current = passwords
        .filter((each, i) => i === 0 || each.expiresAt === undefined)
        .slice(0, MAX_OLD_PASSWORDS);
      revokesOlder = passwords.some(
        (each) => !current.includes(each) && Date.parse(each.expiresAt ?? "9999") > Date.now(),
      );
      const old = current.map(({ sha256, expiresAt: earlier = expiresAt }) => ({
        sha256,
        expiresAt: earlier < expiresAt ? earlier : expiresAt,
      }));
      return {
        ...users,
        [name]: { ...permissions, passwords: [{ sha256: hashPassword(password) }, ...old] },
      };
    });
    this.#showPassword(name, password, options);
    if (revokesOlder)
      this.#io.err("The password from before the previous rotation was still valid, and is now revoked.\n");
  }

  async remove(name: string, options: GlobalOptions): Promise<void> {
    const { rules } = await this.#change(options, (users) => {
      requireUser(users, name);
      return Object.fromEntries(Object.entries(users).filter(([each]) => each !== name));
    });
    this.#show(rules, options);
  }

  async anonymous(permission: string, options: GlobalOptions): Promise<void> {
    if (permission !== "none" && permission !== "read" && permission !== "write")
      throw new UsageError("the permission must be none, read or write");
    const { rules } = await this.#change(options, (users) => users, permission);
    this.#show(rules, options);
  }

  async #change(
    options: GlobalOptions,
    change: (users: AccessRules["users"]) => AccessRules["users"],
    anonymous?: AccessRules["anonymous"],
  ): Promise<AclUpdate> {
    const admins = await openAdmins(options, await readAdminToken(options));
    let result!: AclUpdate;
    await runAndClose(admins, async () => {
      result = await updateAcl(admins, (rules) => ({
        anonymous: anonymous ?? rules.anonymous,
        users: change(rules.users),
      }));
    });
    if (result.pendingMembers.length > 0)
      this.#io.err(
        `Not yet applied on ${result.pendingMembers.join(", ")}; it will take effect there when they are reachable.\n`,
      );
    this.#exit(EXIT.ok);
    return result;
  }

  #show(rules: AccessRules, { output }: GlobalOptions): void {
    this.#io.out(output === "json" ? `${JSON.stringify(rules)}\n` : formatUsers(rules));
  }

  #showPassword(user: string, password: string, { output }: GlobalOptions): void {
    if (output === "json") this.#io.out(`${JSON.stringify({ user, password })}\n`);
    else this.#io.out(`DYNAMOKV_USER=${user}\nDYNAMOKV_PASSWORD=${password}\n`);
  }
}

function requireUser(users: AccessRules["users"], name: string): AccessUser {
  const user = Object.hasOwn(users, name) ? users[name] : undefined;
  if (user === undefined) throw new UsageError(`user ${name} not found; see \`dynamokv user list\``);
  return user;
}

function parsePermissions({
  read = [],
  write = [],
  adminPermission,
}: PermissionOptions): Omit<AccessUser, "passwords"> {
  const invalid = [...read, ...write].find((name) => name.slice(0, -1).includes("*"));
  if (invalid !== undefined) throw new UsageError(`${invalid}: * is a wildcard only at the end of a name`);
  const buckets = [
    ...write.map((name): BucketPermissions => ({ name, permissions: ["read", "write"] })),
    ...read.map((name): BucketPermissions => ({ name, permissions: ["read"] })),
  ];
  if (adminPermission !== undefined) return { buckets, admin: adminPermission };
  if (buckets.length === 0)
    throw new UsageError(
      "specify --admin-permission or at least one bucket, such as --write 'carts-*', or --write '*' for all",
    );
  return { buckets };
}

function newPassword(): string {
  return randomBytes(PASSWORD_BYTES).toString("base64url");
}

function hashPassword(password: string): string {
  return createHash("sha256").update(password).digest("hex");
}

function formatUsers({ anonymous, users }: AccessRules): string {
  const rows = Object.entries(users).map(([name, { passwords, buckets, admin = "-" }]) => [
    name,
    admin,
    String(passwords.length),
    formatBucketNames(buckets, (permissions) => !permissions.includes("write")),
    formatBucketNames(buckets, (permissions) => permissions.includes("write")),
  ]);
  const table =
    rows.length === 0 ? "" : formatTable(["USER", "ADMIN", "PASSWORDS", "READ", "READ-WRITE"], rows);
  return `${table}Clients without a password ${ANONYMOUS_ACCESS_TEXT[anonymous]}.\n`;
}

const ANONYMOUS_ACCESS_TEXT = {
  none: "have no access",
  read: "can read everything",
  write: "can read and write everything",
} as const;

function formatBucketNames(
  buckets: readonly BucketPermissions[],
  matches: (permissions: BucketPermissions["permissions"]) => boolean,
): string {
  const names = buckets.filter(({ permissions }) => matches(permissions)).map(({ name }) => name);
  return names.length === 0 ? "-" : names.join(",");
}

const addHelp = `
The password is shown only once; the nodes store only its hash.

Examples:
  dynamokv user add checkout --write 'carts-*' --read prices
  dynamokv user add ada --admin-permission write --read '*'`;
