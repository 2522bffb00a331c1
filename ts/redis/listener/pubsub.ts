// The pub/sub commands. For authorization, a channel is treated as the key with the same name.
import { fromLatin1 } from '../../base/bytes.js';
import { LIMITS } from '../../base/limits.js';
import { resolveRange } from '../../client/range.js';
import { type Permission, SingleKeyRange } from '../../kv/auth/access-control.js';
import { KEY_WORK } from '../../kv/auth/quota.js';
import { databasePrefix } from '../proto/databases.js';
import { type Broker, mayMatchKeyspaceEvents, SENTINEL_CHANNELS } from './broker.js';
import { argAt, type Handler, type Handlers } from './command.js';
import { READ_ALL } from './command-table.js';
import { literalPrefix, matchesGlob, matchWork, validatePattern } from './glob.js';
import { NUMSUB_CHANNEL } from './numsub.js';
import { array, bulk, integer, nil, push, type Reply, throwRedisError, toByteString } from './replies.js';
import type { TimeSlicer } from './time-slicer.js';
import type { SubscriptionKind } from './user-subscriptions.js';

/** Captures the database, which is below `DATABASE_COUNT`, and the key. */
const KEYSPACE_CHANNEL = /^__keyspace@(\d|1[0-5])__:(.*)$/s;
/** The longest channel that can receive a message: the keyspace channel of a key of maximum size. */
const CHANNEL_BYTES_MAX = '__keyspace@0__:'.length + LIMITS.keyBytesMax;
/** The most channels or patterns in one command, which adds or removes them without yielding to the event loop. */
const NAMES_MAX = 32_768;

function namesOf(args: readonly Buffer[]): string[] {
  if (args.length - 1 > NAMES_MAX)
    throwRedisError(`ERR a command can name at most ${NAMES_MAX} channels or patterns; send several commands`);
  return args.slice(1).map(toByteString);
}

function channelPermission(right: 'read' | 'write', channel: Uint8Array): Permission {
  return { right, keys: new SingleKeyRange(channel), isChannel: true };
}

/**
 * Returns the permissions that a subscription requires. The channels on which Redis Sentinel announces failovers
 * require none. A key's `__keyspace` channel requires read access to that key. Any other subscription that can receive
 * key notifications, such as `__keyevent`, can reveal any key, and so requires read access to all keys.
 */
function subscriptionPermissions(kind: SubscriptionKind, name: string): Permission[] {
  if (SENTINEL_CHANNELS.test(name)) return [];
  const match = KEYSPACE_CHANNEL.exec(name);
  if (match === null && mayMatchKeyspaceEvents(kind, name)) return [READ_ALL];
  const key = match === null ? name : databasePrefix(Number(match[1])) + match[2];
  const isChannel = match === null;
  if (kind === 'channel') return [{ right: 'read', keys: new SingleKeyRange(fromLatin1(key)), isChannel }];
  // A pattern requires access to all keys that start with its text before the first wildcard.
  return [{ right: 'read', keys: resolveRange({ prefix: fromLatin1(literalPrefix(key)) }), isChannel }];
}

function subscribeCommand(broker: Broker, commandName: string, kind: SubscriptionKind): Handler {
  return {
    ordering: 'subscribe',
    permissions: (args) => args.slice(1).flatMap((name) => subscriptionPermissions(kind, toByteString(name))),
    async run(session, args) {
      const names = namesOf(args);
      if (kind === 'pattern') names.forEach(validatePattern);
      if (names.some(({ length }) => length > CHANNEL_BYTES_MAX))
        throwRedisError('ERR channel exceeds maximum allowed size');
      // Pipelined SUBSCRIBE commands run concurrently, but each takes effect only after the previous one.
      const subscribed = broker.subscribe(session, kind, names, session.lastSubscribe);
      session.lastSubscribe = subscribed.catch(() => undefined);
      // The connection's number of subscriptions after each name was added.
      const counts = await subscribed;
      return names
        .map((name, i) => push(session.resp3, [bulk(commandName), bulk(name), integer(counts[i] ?? 0)]))
        .join('');
    },
  };
}

function unsubscribeCommand(broker: Broker, commandName: string, kind: SubscriptionKind): Handler {
  return {
    run(session, args) {
      const names = args.length > 1 ? namesOf(args) : session.subscribed[kind].keys();
      const confirm = (encodedName: string): string =>
        push(session.resp3, [bulk(commandName), encodedName, integer(session.subscriptions)]);
      const replies = names.map((name) => {
        broker.unsubscribe(session, kind, name);
        return confirm(bulk(name));
      });
      // Without any subscriptions, Redis still sends one confirmation, with a nil name.
      return replies.join('') || confirm(nil(session.resp3));
    },
  };
}

export function pubsubCommands(broker: Broker, timeSlicer: TimeSlicer) {
  return {
    subscribe: subscribeCommand(broker, 'subscribe', 'channel'),
    psubscribe: subscribeCommand(broker, 'psubscribe', 'pattern'),
    unsubscribe: unsubscribeCommand(broker, 'unsubscribe', 'channel'),
    punsubscribe: unsubscribeCommand(broker, 'punsubscribe', 'pattern'),
    publish: {
      ordering: 'publish',
      permissions: (args) => [channelPermission('write', argAt(args, 1))],
      // The message goes through the Raft log. `postProcess` then replaces the reply with the number of receivers on
      // this node.
      replicated: ({ caller }, args) => {
        const channel = toByteString(args[1]);
        if (channel === NUMSUB_CHANNEL) throwRedisError('ERR this channel is reserved for PUBSUB NUMSUB; use another');
        return { args, keys: [], postProcess: () => broker.countReceivers(channel, caller).then(integer) };
      },
    },
    'pubsub|numsub': {
      ordering: 'exclusive',
      permissions: (args) => args.slice(2).map((channel) => channelPermission('read', channel)),
      async run(session, args) {
        const channels = args.slice(2).map(toByteString);
        const counts = await broker.numsub.count(channels, session);
        return array(channels.flatMap((channel, i) => [bulk(channel), integer(counts[i] ?? 0)]));
      },
    },
    'pubsub|numpat': { ordering: 'exclusive', run: async () => integer((await broker.names('pattern')).length) },
    'pubsub|channels': {
      ordering: 'exclusive',
      async run({ caller }, args) {
        const pattern = args.length > 2 ? validatePattern(toByteString(args[2])) : '*';
        const found: Reply[] = [];
        const names = await broker.names('channel');
        // Other users decide how many channels there are, so the quota is not charged.
        caller?.fairShare?.chargeWork(
          names.reduce((sum, { length }) => sum + KEY_WORK + matchWork(pattern, length), 0),
        );
        await timeSlicer.forEach(
          names.values(),
          (name) => matchesGlob(pattern, name) && found.push(bulk(name)),
          caller?.fairShare,
        );
        return array(found);
      },
    },
  } satisfies Handlers;
}
