// `eraft user`: manages users and their tokens.
import type { IssuedToken, Rights, TokenInfo, TokenTimes, User, Users, Whoami } from '../../client/admin/users.js';
import type { CliCommand } from '../command.js';
import { parseDuration } from '../duration.js';
import { UsageError } from '../exit.js';
import { formatTable, write, writeResult } from '../io.js';
import { addClientCommand, type ClientFlags, withClient } from './client-options.js';
import { integerArgument } from './number-options.js';

/** For each quota, its flag and the description of its unit. */
const QUOTA_FLAGS = {
  requestsPerSecond: ['--requests-per-second', 'keys read or written per second'],
  bytesPerSecond: ['--bytes-per-second', 'request and response bytes per second'],
  connections: ['--connections', 'connections'],
  watches: ['--watches', 'watches and subscriptions'],
} as const;
const EXPIRES_OPTION = [
  '--expires <time>',
  'lifetime of the token, such as 90d, 12h, 5m or 30s (default: it never expires)',
] as const;

interface UserFlags
  extends ClientFlags,
    Partial<Omit<Rights, 'limits'>>,
    Partial<Record<keyof typeof QUOTA_FLAGS, string>> {
  readonly expires?: string;
  readonly retire?: string;
}

interface CommandOutput {
  readonly json: unknown;
  readonly text: string;
  /** A message for stderr. */
  readonly notice?: string | undefined;
}

/**
 * The implementation of a subcommand. It validates the arguments before any connection is made, and returns the
 * function that does the work. `name` is the user name. An argument that the subcommand does not take is empty.
 */
type Subcommand = (flags: UserFlags, name: string, tokenId: string) => (users: Users) => Promise<CommandOutput>;

function addRightsFlags(command: CliCommand): CliCommand {
  const collect = (prefix: string, previous: string[] = []): string[] => [...previous, prefix];
  command
    .option(
      '--read <prefix>',
      "allow reading and watching keys with this prefix ('' for all keys); can be repeated",
      collect,
    )
    .option('--write <prefix>', 'allow reading and writing keys with this prefix; can be repeated', collect)
    .option('--monitor', 'allow viewing metrics, status, nodes and shards')
    .option('--admin', 'allow all operations')
    .option('--certificate', 'allow authentication with a client certificate issued for the user name');
  for (const [flag, unit] of Object.values(QUOTA_FLAGS))
    command.option(`${flag} <number>`, `maximum number of ${unit}, on each node`);
  return command;
}

function parseRights(flags: UserFlags): Rights {
  const { read = [], write = [], monitor = false, admin = false, certificate = false } = flags;
  if (read.length + write.length === 0 && !monitor && !admin)
    throw new UsageError(
      'no permissions were specified',
      'the user would not be able to do anything',
      'specify all permissions of the user with --read, --write, --monitor or --admin',
    );
  const limits = Object.entries(QUOTA_FLAGS).flatMap(([name, [flag]]) => {
    const text = flags[name as keyof typeof QUOTA_FLAGS];
    return text === undefined ? [] : [[name, integerArgument(flag, text, 1)]];
  });
  return { read, write, monitor, admin, certificate, limits: Object.fromEntries(limits) };
}

/**
 * Parses the lifetime of the new token (`--expires`) and the remaining lifetime of the user's other tokens
 * (`--retire`).
 */
function parseTokenTimes({ expires, retire }: UserFlags): TokenTimes {
  const parse = (flag: string, text: string | undefined, minMs: number): number | undefined =>
    text === undefined ? undefined : parseDuration(flag, text, 'use a duration such as 90d, 12h, 5m or 30s', minMs);
  return { ttlMs: parse('--expires', expires, 1), retireMs: parse('--retire', retire, 0) };
}

function formatToken({ id, expiresAt }: TokenInfo): string {
  if (expiresAt === null) return id;
  return `${id} (${expiresAt > Date.now() ? 'until' : 'EXPIRED'} ${new Date(expiresAt).toISOString().slice(0, 19)}Z)`;
}

function formatUsers(users: readonly User[]): string {
  const rows = users.map((user) => {
    const roles = (['admin', 'monitor'] as const).filter((role) => user[role]);
    const prefixPermissions = (['write', 'read'] as const).flatMap((access) =>
      user[access].map((prefix) => `${access} ${JSON.stringify(prefix)}`),
    );
    const limits = Object.entries(user.limits).map((limit) => limit.join('='));
    const credentials = [...(user.certificate ? ['certificate'] : []), ...user.tokens.map(formatToken)];
    return [
      user.name,
      ...[[...roles, ...prefixPermissions], limits, credentials].map((cell) => cell.join(', ') || '-'),
    ];
  });
  return `${formatTable([['name', 'permissions', 'quotas', 'tokens'], ...rows]).join('\n')}\n`;
}

function userOutput(user: User): CommandOutput {
  return { json: user, text: formatUsers([user]) };
}

/** Only the token goes to stdout, so that it can be redirected to a file or captured in a variable. */
function issuedTokenOutput(name: string, issued: IssuedToken): CommandOutput {
  const nodes = issued.unconfirmedNodes.join(', ');
  const warning = nodes && `. These nodes may not retire the other tokens yet: ${nodes}. Check with eraft user confirm`;
  return {
    json: issued,
    text: `${issued.token}\n`,
    notice: `issued token ${formatToken(issued)} for ${name}. Save it now: it cannot be shown again${warning}`,
  };
}

function whoamiOutput(identity: Whoami): CommandOutput {
  const text = formatUsers([{ ...identity, tokens: identity.token === null ? [] : [identity.token] }]);
  const notice = identity.authenticated ? undefined : 'this node runs without access control (--auth)';
  return { json: identity, text, notice };
}

const successOutput = (notice: string): CommandOutput => ({ json: { ok: true }, text: '', notice });

const add: Subcommand = (flags, name) => {
  const rights = parseRights(flags);
  const times = parseTokenTimes(flags);
  if (rights.certificate && times.ttlMs !== undefined)
    throw new UsageError(
      '--certificate and --expires cannot be combined',
      'no token is issued for a user that is added with --certificate',
      'remove --expires',
    );
  return async (users) => {
    const user = await users.add(name, rights);
    return rights.certificate ? userOutput(user) : issuedTokenOutput(name, await users.issue(name, times));
  };
};

const set: Subcommand = (flags, name) => {
  const rights = parseRights(flags);
  return async (users) => userOutput(await users.update(name, rights));
};

const token: Subcommand = (flags, name) => {
  const times = parseTokenTimes(flags);
  return async (users) => issuedTokenOutput(name, await users.issue(name, times));
};

const list: Subcommand = () => (users) => users.list().then((json) => ({ json, text: formatUsers(json) }));
const revoke: Subcommand = (_, name, tokenId) => (users) =>
  users.revoke(name, tokenId).then(() => successOutput(`revoked token ${tokenId}`));
const remove: Subcommand = (_, name) => (users) => users.remove(name).then(() => successOutput(`removed user ${name}`));
const confirm: Subcommand = () => (users) =>
  users.confirm().then(() => successOutput('all nodes have the latest users'));
const whoami: Subcommand = () => (users) => users.whoami().then(whoamiOutput);

export function addUserCommand(program: CliCommand): void {
  const userCommand = program.command('user').description('manage users, their permissions and their tokens');
  const addSubcommand = (usage: string, description: string, prepare: Subcommand) =>
    addClientCommand(userCommand, usage, description).runWithArgs(async ([name, id], flags: UserFlags, io) => {
      const execute = prepare(flags, name ?? '', id ?? '');
      const { json, text, notice } = await withClient(flags, io, (client) => execute(client.users));
      if (notice !== undefined) await write(io.stderr, `eraft: ${notice}\n`);
      await writeResult(io, flags, json, text);
    });
  addSubcommand('list', 'list all users', list);
  addRightsFlags(
    addSubcommand('add <name>', 'add a user, and print its first token (none with --certificate)', add),
  ).option(...EXPIRES_OPTION);
  addRightsFlags(
    addSubcommand('set <name>', 'replace all permissions and quotas of a user; its tokens remain valid', set),
  );
  addSubcommand('token <name>', 'issue and print an additional token for a user', token)
    .option(...EXPIRES_OPTION)
    .option(
      '--retire <time>',
      'expire the other tokens of the user after this time; 0s is immediately (default: keep them)',
    );
  addSubcommand('revoke <name> <id>', 'revoke a token and close the connections that use it', revoke);
  addSubcommand('remove <name>', 'remove a user, revoke its tokens and close its connections', remove);
  addSubcommand('confirm', 'check that every node has all changes of users, including revocations', confirm);
  addSubcommand('whoami', 'show the current user and its permissions', whoami);
}
