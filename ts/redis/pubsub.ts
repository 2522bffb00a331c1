// The pub/sub commands. For authorization, a channel is treated as the key with the same name.
import { fromLatin1 } from '../base/bytes.js';
import { LIMITS } from '../base/limits.js';
import { parseRange } from '../client/range.js';
import { type Permission, keyPermission, OBSERVE } from '../kv/access/access.js';
import { isAboutKeys, type Kind, OF_SENTINEL } from './broker.js';
import { type Command, type Commands, READS_ALL, wordAt } from './command.js';
import { demandPattern, matches, prefixOf } from './glob.js';
import { array, bulk, integer, nil, push, type Reply, refuse, textOf } from './replies.js';

const KEYSPACE = '__keyspace@0__:';
/** The longest channel that can receive a message: the keyspace channel of a key of maximum size. */
const CHANNEL_BYTES_MAX = KEYSPACE.length + LIMITS.keyBytesMax;

/**
 * A key's `__keyspace` channel requires read access to that key. `__keyevent` channels reveal all keys, so they require
 * read access to all of them.
 */
function needsOfSubscription(kind: Kind, name: string): Permission[] {
  if (OF_SENTINEL.test(name)) return [];
  if (!name.startsWith(KEYSPACE) && isAboutKeys(kind, name)) return READS_ALL();
  const key = name.startsWith(KEYSPACE) ? name.slice(KEYSPACE.length) : name;
  if (kind === 'channel') return [keyPermission('read', fromLatin1(key))];
  return [{ right: 'read', keys: parseRange({ prefix: fromLatin1(prefixOf(key)) }) }];
}

function subscribes(word: string, kind: Kind): Command {
  return {
    arity: -2,
    lane: 'subscribe',
    inMulti: 'refused',
    needs: (words) => words.slice(1).flatMap((name) => needsOfSubscription(kind, textOf(name))),
    async run(session, words) {
      const names = words.slice(1).map(textOf);
      if (kind === 'pattern') names.forEach(demandPattern);
      if (names.some(({ length }) => length > CHANNEL_BYTES_MAX)) refuse('ERR channel exceeds maximum allowed size');
      const joined = session.shared.broker.join(session, kind, names, session.subscribing);
      session.subscribing = joined.catch(() => undefined);
      const counts = await joined;
      return names.map((name, i) => push(session.resp3, [bulk(word), bulk(name), integer(counts[i] ?? 0)])).join('');
    },
  };
}

function unsubscribes(word: string, kind: Kind): Command {
  return {
    arity: -1,
    inMulti: 'refused',
    run(session, words) {
      const names = words.length > 1 ? words.slice(1).map(textOf) : [...session.subscribed[kind]];
      const confirm = (name: string): string => push(session.resp3, [bulk(word), name, integer(session.subscriptions)]);
      const replies = names.map((name) => {
        session.shared.broker.leave(session, kind, name);
        return confirm(bulk(name));
      });
      return replies.join('') || confirm(nil(session.resp3));
    },
  };
}

export const PUBSUB: Commands = {
  subscribe: subscribes('subscribe', 'channel'),
  psubscribe: subscribes('psubscribe', 'pattern'),
  unsubscribe: unsubscribes('unsubscribe', 'channel'),
  punsubscribe: unsubscribes('punsubscribe', 'pattern'),
  publish: {
    arity: 3,
    lane: 'publish',
    needs: (words) => [keyPermission('write', wordAt(words, 1))],
    logged: ({ shared }, words) => ({
      words,
      keys: [],
      finish: () => shared.broker.audience(textOf(words[1])).then(integer),
    }),
  },
  'pubsub|numsub': {
    arity: -2,
    lane: 'read',
    needs: (words) => words.slice(2).map((channel) => keyPermission('read', channel)),
    async run({ shared }, words) {
      const channels = words.slice(2).map(textOf);
      const counts = await shared.broker.rollCall.count(channels);
      return array(channels.flatMap((channel, i) => [bulk(channel), integer(counts[i] ?? 0)]));
    },
  },
  'pubsub|numpat': {
    arity: 2,
    needs: () => [OBSERVE],
    run: ({ shared }) => integer(shared.broker.names('pattern').length),
  },
  'pubsub|channels': {
    arity: -2,
    lane: 'alone',
    needs: READS_ALL,
    async run({ shared }, words) {
      const pattern = words.length > 2 ? demandPattern(textOf(words[2])) : '*';
      const found: Reply[] = [];
      await shared.pace.each(
        shared.broker.names('channel').values(),
        (name) => matches(pattern, name) && found.push(bulk(name)),
      );
      return array(found);
    },
  },
};
