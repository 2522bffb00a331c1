// Connection and server commands, such as HELLO, AUTH, CLIENT, CONFIG and INFO.
import { VERSION } from '../base/version.js';
import { ADMIN, OBSERVE } from '../kv/access/access.js';
import type { Command, Commands } from './command.js';
import { demandPattern, matches } from './glob.js';
import {
  array,
  bulk,
  integer,
  map,
  nameOf,
  nil,
  OK,
  parseInteger,
  type Reply,
  refuse,
  SYNTAX,
  textOf,
  wrongArity,
} from './replies.js';
import type { Words } from './request-reader.js';
import type { Session } from './session.js';

/** The version reported to clients, which use it to decide which commands they can send. */
const REDIS_VERSION = '7.2.0';
const EVENTS = 'notify-keyspace-events';
/** Redis settings that tools query with CONFIG GET, with the values that best describe eraft. */
const SETTINGS = {
  appendonly: 'yes',
  appendfsync: 'always',
  save: '',
  databases: '1',
  maxmemory: '0',
  'maxmemory-policy': 'noeviction',
};

export const NO_AUTH = 'NOAUTH Authentication required.';

/** Defines a command that replies OK unless `run` throws. */
function does(arity: number, run: (session: Session, words: Words) => void): Command {
  return {
    arity,
    run(session, words) {
      run(session, words);
      return OK;
    },
  };
}

/** @param credentials - Either a token, or a user name and a token. */
function authenticate(session: Session, given: Words): void {
  if (given.length > 2) refuse(SYNTAX);
  const [secret = '', user = 'default'] = given.map(String).reverse();
  const refusal = session.logIn({ user: user === 'default' ? '' : user, secret });
  if (refusal?.code === 'ERAFT_UNAUTHENTICATED')
    refuse('WRONGPASS invalid username-password pair or user is disabled.');
  if (refusal !== undefined) throw refusal;
}

function describe({ about }: Session, what: keyof Session['about'], word: Buffer | undefined): void {
  if (!/^[!-~]{0,256}$/.test(textOf(word)))
    refuse('ERR Client names cannot contain spaces, newlines or special characters, and are limited to 256 bytes.');
  about[what] = textOf(word);
}

function hello(session: Session, words: Words): Reply {
  const version = words.length > 1 ? parseInteger(words[1]) : session.resp3 ? 3 : 2;
  if (version !== 2 && version !== 3) refuse('NOPROTO unsupported protocol version');
  for (let at = 2; at < words.length; ) {
    const option = nameOf(words[at]);
    const end = at + (option === 'auth' ? 3 : 2);
    if (end > words.length || !['auth', 'setname'].includes(option))
      refuse(`ERR Syntax error in HELLO option '${option.slice(0, 8)}'`);
    if (option === 'auth') authenticate(session, words.slice(at + 1, end));
    else describe(session, 'name', words[at + 1]);
    at = end;
  }
  if (session.caller === undefined) refuse(NO_AUTH);
  session.resp3 = version === 3;
  const server = {
    server: bulk('redis'),
    version: bulk(REDIS_VERSION),
    proto: integer(version),
    id: integer(session.id),
  };
  return map(session.resp3, { ...server, mode: bulk('standalone'), role: bulk('master'), modules: array([]) });
}

function ping({ onlyListens }: Session, words: Words): Reply {
  if (words.length > 2) wrongArity('ping');
  if (onlyListens) return array(['pong', textOf(words[1])].map(bulk));
  return words.length === 1 ? '+PONG\r\n' : bulk(textOf(words[1]));
}

/** Encodes text as a verbatim string in RESP3, and as a bulk string in RESP2. */
function prose({ resp3 }: Session, text: string): Reply {
  return resp3 ? `=${text.length + 4}\r\ntxt:${text}\r\n` : bulk(text);
}

/**
 * INFO requires no permission, because clients send it when they connect. The statistics require the observe
 * permission.
 */
function info(session: Session, words: Words): Reply {
  const { counts, service } = session.shared;
  const numbers = {
    Clients: { connected_clients: counts.connections, blocked_clients: 0 },
    Memory: { used_memory: process.memoryUsage.rss(), maxmemory: 0, maxmemory_policy: 'noeviction' },
    Stats: {
      total_connections_received: counts.opened,
      total_commands_processed: counts.commands,
      total_error_replies: counts.errors,
    },
  };
  const sections = {
    Server: {
      redis_version: REDIS_VERSION,
      redis_mode: 'standalone',
      arch_bits: 64,
      eraft_version: VERSION,
      eraft_node: service.nodeId,
    },
    ...(session.caller?.isPermitted(OBSERVE) ? numbers : {}),
    Persistence: { loading: 0, aof_enabled: 1 },
    Replication: { role: 'master', connected_slaves: 0 },
    Cluster: { cluster_enabled: 0 },
  };
  const asked = words.length === 1 ? ['all'] : words.slice(1).map(nameOf);
  const texts = Object.entries(sections)
    .filter(([title]) => [title.toLowerCase(), 'all', 'default', 'everything'].some((name) => asked.includes(name)))
    .map(([title, fields]) =>
      [`# ${title}`, ...Object.entries(fields).map((field) => field.join(':')), ''].join('\r\n'),
    );
  return prose(session, texts.join('\r\n'));
}

function lineOf({ id, line, about, subscribed, resp3 }: Session): string {
  const fields = {
    id,
    addr: line.address,
    ...about,
    db: 0,
    sub: subscribed.channel.size,
    psub: subscribed.pattern.size,
    resp: resp3 ? 3 : 2,
  };
  return `${Object.entries(fields)
    .map((field) => field.join('='))
    .join(' ')}\n`;
}

function kill({ shared }: Session, words: Words): Reply {
  const [by, value] = [nameOf(words[2]), nameOf(words[3])];
  if (by !== 'id' && by !== 'addr') refuse(SYNTAX);
  const found = [...shared.sessions].filter(({ id, line }) => value === (by === 'id' ? String(id) : line.address));
  for (const { line } of found) line.end();
  return integer(found.length);
}

function settings({ shared, resp3 }: Session, words: Words): Reply {
  const patterns = words.slice(2).map(nameOf).map(demandPattern);
  const all = Object.entries({ ...SETTINGS, [EVENTS]: shared.broker.events.setting });
  const asked = all.filter(([name]) => patterns.some((pattern) => matches(pattern, name)));
  return map(resp3, Object.fromEntries(asked.map(([name, value]) => [name, bulk(value)])));
}

function configure({ shared }: Session, words: Words): void {
  if (nameOf(words[2]) !== EVENTS || words.length > 4)
    refuse(`ERR Unknown option or number of arguments for CONFIG SET - '${nameOf(words[2])}'`);
  shared.broker.events.configure(textOf(words[3]));
}

function reset(session: Session): Reply {
  session.reset();
  return '+RESET\r\n';
}

function time(): Reply {
  const now = Date.now();
  return array([Math.floor(now / 1000), (now % 1000) * 1000].map(String).map(bulk));
}

export const GREETINGS: Commands = {
  hello: { arity: -1, lane: 'alone', inMulti: 'refused', run: hello },
  auth: { ...does(-2, (session, words) => authenticate(session, words.slice(1))), inMulti: 'refused' },
  quit: { ...does(-1, ({ line }) => line.end()), inMulti: 'runs' },
  reset: { arity: 1, lane: 'alone', inMulti: 'runs', run: reset },
  ping: { arity: -1, run: ping },
  echo: { arity: 2, run: (_, words) => bulk(textOf(words[1])) },
  select: does(2, (_, words) => parseInteger(words[1]) === 0 || refuse('ERR DB index is out of range')),
  time: { arity: 1, run: time },
  info: { arity: -1, run: info },
  role: { arity: 1, run: () => array([bulk('master'), integer(0), array([])]) },
  'client|id': { arity: 2, run: ({ id }) => integer(id) },
  'client|getname': { arity: 2, run: ({ about, resp3 }) => (about.name === '' ? nil(resp3) : bulk(about.name)) },
  'client|setname': does(3, (session, words) => describe(session, 'name', words[2])),
  'client|setinfo': does(4, (session, words) => {
    const what = nameOf(words[2]);
    describe(
      session,
      what === 'lib-name' || what === 'lib-ver' ? what : refuse(`ERR Unrecognized option '${what}'`),
      words[3],
    );
  }),
  'client|info': { arity: 2, run: (session) => prose(session, lineOf(session)) },
  'client|list': {
    arity: 2,
    needs: () => [OBSERVE],
    run: (session) => prose(session, [...session.shared.sessions].map(lineOf).join('')),
  },
  'client|kill': { arity: 4, needs: () => [ADMIN], isAct: true, run: kill },
  'config|get': { arity: -3, run: settings },
  'config|set': { ...does(-4, configure), needs: () => [ADMIN], isAct: true },
};
