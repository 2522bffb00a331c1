// Computes PUBSUB NUMSUB, the number of subscribers per channel, across all nodes. socket.io's Redis adapter needs the
// cluster-wide count to know how many of its servers will answer a broadcast. The nodes exchange their counts as
// pub/sub messages.

import { fromLatin1 } from '../../base/bytes.js';
import { KiB, LIMITS } from '../../base/limits.js';
import { secretBytes } from '../../base/token.js';
import { WORK_PER_REQUEST } from '../../kv/auth/quota.js';
import type { FullNodeStatus } from '../../kv/status/status.js';
import { shareCalls } from '../../server/common/shared-calls.js';
import type { RedisChangeFeed } from './change-feed.js';
import { STATUS_TIMEOUT_MS } from './cluster-nodes.js';
import type { RedisContext } from './context.js';
import { throwRedisError } from './replies.js';
import type { RedisStore } from './store.js';
import type { Subscriber } from './user-subscriptions.js';

/**
 * The internal channel. A query is `query <query id> <node id> <channel in hex>…`. A response is `response <query id>
 * <node id> <count>…`. The node id is that of the sender.
 */
export const NUMSUB_CHANNEL = '\0eraft:numsub';
/** A node that does not respond within this time is left out of the count. */
const RESPONSE_TIMEOUT_MS = 2_000;
const CHANNELS_MAX = 10_000;
const QUERY_ID_BYTES = 16;
/**
 * The work that a query is charged per listener thread. It is high, because each thread receives the query from the
 * feed that all users share, and responds through the Raft log.
 */
const WORK = { perQuery: 4 * WORK_PER_REQUEST, perChannel: 4 * KiB, perByte: 16 };
const TOO_MANY_CHANNELS = 'ERR too many channels; request fewer';

/** Returns the number of each channel's subscribers on this node. */
type CountLocal = (channels: readonly string[]) => Promise<number[]>;
type NumsubDeps = Pick<RedisContext, 'service' | 'store' | 'threadCount' | 'clock' | 'random'>;

export class ClusterNumsub {
  readonly #deps: NumsubDeps;
  readonly #feed: RedisChangeFeed;
  readonly #countLocal: CountLocal;
  /**
   * Returns statuses that were requested after the call, so they reflect every subscription that was confirmed before
   * it.
   */
  readonly #nodeStatuses: () => Promise<readonly FullNodeStatus[]>;
  readonly #pendingQueries = new Map<string, (response: number[]) => void>();

  /** @param feed - Delivers published messages to `onMessage`. */
  constructor(deps: NumsubDeps, feed: RedisChangeFeed, countLocal: CountLocal) {
    this.#deps = deps;
    this.#feed = feed;
    this.#countLocal = countLocal;
    this.#nodeStatuses = shareCalls(() => deps.service.nodeStatuses(STATUS_TIMEOUT_MS), 'next');
  }

  async count(channels: readonly string[], { caller, store }: Subscriber): Promise<number[]> {
    const hexBytes = channels.reduce((sum, { length }) => sum + 2 * length, 0);
    if (channels.length > CHANNELS_MAX || hexBytes > LIMITS.valueBytesMax) throwRedisError(TOO_MANY_CHANNELS);
    const { service, threadCount } = this.#deps;
    caller?.chargeWork(threadCount * (WORK.perQuery + WORK.perChannel * channels.length + WORK.perByte * hexBytes));
    const others = (await this.#nodeStatuses()).filter(
      (node) => node.id !== service.nodeId && node.hasRedisSubscribers,
    );
    const pendingNodes = new Set(others.map(({ id }) => id));
    let sums = await this.#countLocal(channels);
    if (pendingNodes.size === 0) return sums;
    const id = secretBytes(QUERY_ID_BYTES, this.#deps.random).toString('hex');
    let finish = (): void => undefined;
    const finished = new Promise<void>((resolve) => {
      finish = resolve;
    });
    this.#pendingQueries.set(id, ([nodeId = 0, ...counts]) => {
      // `>>> 0` turns a malformed count, such as NaN, into a valid integer.
      if (pendingNodes.delete(nodeId)) sums = sums.map((sum, i) => sum + ((counts[i] ?? 0) >>> 0));
      if (pendingNodes.size === 0) finish();
    });
    this.#feed.retain();
    try {
      await this.#feed.whenStarted();
      const hexChannels = channels.map((channel) => fromLatin1(channel).toString('hex'));
      await this.#publish(store, ['query', id, service.nodeId, ...hexChannels]);
      const timer = this.#deps.clock.after(RESPONSE_TIMEOUT_MS, finish);
      await finished;
      timer.cancel();
      return sums;
    } finally {
      this.#feed.release();
      this.#pendingQueries.delete(id);
    }
  }

  /** Every thread that follows the feed responds for its whole node. The first response counts. */
  async onMessage(message: string): Promise<void> {
    const { service, store } = this.#deps;
    // The message is untrusted, because scripts can publish to this channel. So split off at most the kind, the query
    // id, a node id and `CHANNELS_MAX` counts.
    const [kind, id = '', sender, ...fields] = message.split(' ', 3 + CHANNELS_MAX);
    if (kind === 'response') this.#pendingQueries.get(id)?.([sender, ...fields].map(Number));
    // The querying thread counts the subscribers of its own node.
    if (kind !== 'query' || id.length !== 2 * QUERY_ID_BYTES || Number(sender) === service.nodeId) return;
    const counts = await this.#countLocal(fields.map((channel) => Buffer.from(channel, 'hex').toString('latin1')));
    // If this fails, the query times out.
    this.#publish(store, ['response', id, service.nodeId, ...counts]).catch(() => undefined);
  }

  async #publish(store: RedisStore, fields: readonly (string | number)[]): Promise<void> {
    const commands = [['publish', NUMSUB_CHANNEL, fields.join(' ')].map(fromLatin1)];
    const result = await store.run({ commands, keys: [], resp3: false });
    // A RESP error reply starts with `-`. Here it means that the message is too large.
    if (result.replies()[0]?.startsWith('-')) throwRedisError(TOO_MANY_CHANNELS);
  }
}
