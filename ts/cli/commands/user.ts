// `eraft user`: manages users, their permissions and their tokens.
import type { Command } from 'commander';
import type { IssuedToken, Rights, TokenInfo, TokenTimes, User, Users, Whoami } from '../../client/admin/users.js';
import type { Action } from '../exit.js';
import { EXIT, UsageError } from '../exit.js';
import { type Io, tableOf, write } from '../io.js';
import { type ClientFlags, wholeNumber, withClient, withClientFlags } from './shared.js';

const LIMITS = {
  requestsPerSecond: ['--requests-per-second', 'keys read or written per second'],
  bytesPerSecond: ['--bytes-per-second', 'request and response bytes per second'],
  connections: ['--connections', 'connections'],
  watches: ['--watches', 'watches and subscriptions'],
} as const;
const UNIT_MS: Readonly<Record<string, number>> = { s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const EXPIRES = [
  '--expires <time>',
  'lifetime of the token, such as 90d, 12h, 5m or 30s (default: it never expires)',
] as const;

interface UserFlags extends ClientFlags, Partial<Omit<Rights, 'limits'>>, Partial<Record<keyof typeof LIMITS, string>> {
  readonly expires?: string;
  readonly retire?: string;
  readonly json?: boolean;
}

interface Printed {
  readonly json: unknown;
  readonly text: string;
  /** A message for stderr. */
  readonly remark?: string;
}

/** Validates the arguments of a subcommand before any connection is made, and returns the function that runs it. */
type Reading = (flags: UserFlags, name: string, id: string) => (users: Users) => Promise<Printed>;

function withRights(command: Command): Command {
  const more = (prefix: string, before: string[] = []): string[] => [...before, prefix];
  command
    .option('--read <prefix>', "allow reading and watching keys with this prefix ('' for all keys); can be repeated", more)
    .option('--write <prefix>', 'allow reading and writing keys with this prefix; can be repeated', more)
    .option('--monitor', 'allow viewing metrics, status, nodes and shards')
    .option('--admin', 'allow all operations')
    .option('--certificate', 'allow authentication with a client certificate issued for the user name');
  for (const [flag, what] of Object.values(LIMITS))
    command.option(`${flag} <number>`, `maximum number of ${what}, on each node`);
  return command;
}

function rightsOf(flags: UserFlags): Rights {
  const { read = [], write = [], monitor = false, admin = false, certificate = false } = flags;
  if (read.length + write.length === 0 && !monitor && !admin)
    throw new UsageError(
      'no permissions were specified',
      'the user would not be able to do anything',
      'specify all permissions of the user with --read, --write, --monitor or --admin',
    );
  const limits = Object.entries(LIMITS).flatMap(([name, [flag]]) => {
    const given = flags[name as keyof typeof LIMITS];
    return given === undefined ? [] : [[name, wholeNumber(flag, given, 1)]];
  });
  return { read, write, monitor, admin, certificate, limits: Object.fromEntries(limits) };
}

function timesOf({ expires, retire }: UserFlags): TokenTimes {
  const msOf = (flag: string, given: string | undefined, least: number): number | undefined => {
    if (given === undefined) return undefined;
    const [, count, unit = ''] = /^(\d{1,4})([smhd])$/.exec(given) ?? [];
    if (Number(count) >= least) return Number(count) * (UNIT_MS[unit] ?? 0);
    const why = `it must be a number from ${least} to 9999 with a unit`;
    throw new UsageError(`invalid value ${JSON.stringify(given)} for ${flag}`, why, 'use a duration such as 90d, 12h, 5m or 30s');
  };
  return { ttlMs: msOf('--expires', expires, 1), retireMs: msOf('--retire', retire, 0) };
}

function tokenText({ id, expiresAt }: TokenInfo): string {
  if (expiresAt === null) return id;
  return `${id} (${expiresAt > Date.now() ? 'until' : 'EXPIRED'} ${new Date(expiresAt).toISOString().slice(0, 19)}Z)`;
}

function table(users: readonly User[]): string {
  const rows = users.map((user) => {
    const roles = (['admin', 'monitor'] as const).filter((role) => user[role]);
    const keys = (['write', 'read'] as const).flatMap((right) =>
      user[right].map((prefix) => `${right} ${JSON.stringify(prefix)}`),
    );
    const limits = Object.entries(user.limits).map((limit) => limit.join('='));
    const ways = [...(user.certificate ? ['certificate'] : []), ...user.tokens.map(tokenText)];
    return [user.name, ...[[...roles, ...keys], limits, ways].map((cell) => cell.join(', ') || '-')];
  });
  return `${tableOf([['name', 'permissions', 'quotas', 'tokens'], ...rows]).join('\n')}\n`;
}

function shown(user: User): Printed {
  return { json: user, text: table([user]) };
}

/** Only the token goes to stdout, so that it can be redirected to a file or captured in a variable. */
function handedOut(name: string, issued: IssuedToken): Printed {
  return {
    json: issued,
    text: `${issued.token}\n`,
    remark: `issued token ${tokenText(issued)} for ${name}. Save it now: it cannot be shown again`,
  };
}

function self(me: Whoami): Printed {
  const text = table([{ ...me, tokens: me.token === null ? [] : [me.token] }]);
  return { json: me, text, ...(me.authenticated ? {} : { remark: 'this node runs without access control (--auth)' }) };
}

const done = (remark: string): Printed => ({ json: { ok: true }, text: '', remark });

const add: Reading = (flags, name) => {
  const [rights, times] = [rightsOf(flags), timesOf(flags)];
  if (rights.certificate && times.ttlMs !== undefined)
    throw new UsageError('--certificate and --expires cannot be combined', 'no token is issued for a user that is added with --certificate', 'remove --expires');
  return async (users) => {
    const user = await users.add(name, rights);
    return rights.certificate ? shown(user) : handedOut(name, await users.issue(name, times));
  };
};

const set: Reading = (flags, name) => {
  const rights = rightsOf(flags);
  return async (users) => shown(await users.update(name, rights));
};

const token: Reading = (flags, name) => {
  const times = timesOf(flags);
  return async (users) => handedOut(name, await users.issue(name, times));
};

const list: Reading = () => (users) => users.list().then((json) => ({ json, text: table(json) }));
const revoke: Reading = (_, name, id) => (users) => users.revoke(name, id).then(() => done(`revoked token ${id}`));
const remove: Reading = (_, name) => (users) => users.remove(name).then(() => done(`removed user ${name}`));
const whoami: Reading = () => (users) => users.whoami().then(self);

export function addUser(program: Command, io: Io, run: (action: Action) => void): void {
  const user = program.command('user').description('manage users, their permissions and their tokens');
  const command = (usage: string, about: string, read: Reading): Command => {
    const made = withClientFlags(user.command(usage).description(about)).option('--json', 'print JSON');
    return made.action(() =>
      run(async () => {
        const flags = made.opts<UserFlags>();
        const ask = read(flags, made.args[0] ?? '', made.args[1] ?? '');
        const { json, text, remark } = await withClient(flags, io, (client) => ask(client.users));
        if (remark !== undefined) await write(io.stderr, `eraft: ${remark}\n`);
        await write(io.stdout, flags.json === true ? `${JSON.stringify(json, null, 2)}\n` : text);
        return EXIT.ok;
      }),
    );
  };
  command('list', 'list all users', list);
  withRights(command('add <name>', 'add a user, and print its first token (none with --certificate)', add)).option(
    ...EXPIRES,
  );
  withRights(command('set <name>', 'replace all permissions and quotas of a user; its tokens remain valid', set));
  command('token <name>', 'issue and print an additional token for a user', token)
    .option(...EXPIRES)
    .option('--retire <time>', 'expire the other tokens of the user after this time; 0s is immediately (default: keep them)');
  command('revoke <name> <id>', 'revoke a token and close the connections that use it', revoke);
  command('remove <name>', 'remove a user, revoke its tokens and close its connections', remove);
  command('whoami', 'show the current user and its permissions', whoami);
}
