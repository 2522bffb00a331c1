// Computes PUBSUB NUMSUB across all nodes. socket.io needs the cluster-wide count, because it waits for that many
// servers to respond. The query and its responses are themselves pub/sub messages.

import { randomUUID } from 'node:crypto';
import { fromLatin1 } from '../base/bytes.js';
import type { Feed } from './feed.js';
import { doorsOf } from './other-doors.js';
import { refuse } from './replies.js';
import type { RedisService } from './service.js';
import type { RedisStore } from './store.js';

/**
 * The internal channel. A query is `ask ID CHANNEL…`, with the channels in hex, and a response is `tell ID NODE
 * COUNT…`.
 */
export const ROLL_CALL = '\0eraft:numsub';
/** A node that does not respond within this time is left out of the count. */
const WAIT_MS = 2_000;
const CHANNELS_MAX = 10_000;
const TOO_MANY = 'ERR too many channels; request fewer';

export class RollCall {
  readonly #service: RedisService;
  readonly #store: RedisStore;
  readonly #feed: Feed;
  readonly #countHere: (channel: string) => number;
  readonly #open = new Map<string, (told: number[]) => void>();

  constructor(service: RedisService, store: RedisStore, feed: Feed, countHere: (channel: string) => number) {
    this.#service = service;
    this.#store = store;
    this.#feed = feed;
    this.#countHere = countHere;
  }

  async count(channels: readonly string[]): Promise<number[]> {
    if (channels.length > CHANNELS_MAX) refuse(TOO_MANY);
    const others = (await doorsOf(this.#service)).filter((door) => !door.isOwn && door.hasSubscribers);
    const awaited = new Set(others.map(({ node }) => node));
    let sums = channels.map(this.#countHere);
    if (awaited.size === 0) return sums;
    const id = randomUUID();
    let end = (): void => undefined;
    const ended = new Promise<void>((resolve) => {
      end = resolve;
    });
    this.#open.set(id, ([node = 0, ...counts]) => {
      if (awaited.delete(node)) sums = sums.map((sum, i) => sum + ((counts[i] ?? 0) >>> 0));
      if (awaited.size === 0) end();
    });
    this.#feed.hold();
    try {
      await this.#feed.begun();
      await this.#say(['ask', id, ...channels.map((channel) => fromLatin1(channel).toString('hex'))]);
      const timer = this.#store.parts.clock.after(WAIT_MS, end);
      await ended;
      timer.cancel();
      return sums;
    } finally {
      this.#feed.release();
      this.#open.delete(id);
    }
  }

  hear(message: string): void {
    // untrusted: clients can publish to this channel
    const [what, id = '', ...rest] = message.split(' ', 3 + CHANNELS_MAX);
    if (what === 'tell') this.#open.get(id)?.(rest.map(Number));
    if (what !== 'ask' || this.#open.has(id)) return;
    const counts = rest.map((channel) => this.#countHere(Buffer.from(channel, 'hex').toString('latin1')));
    this.#say(['tell', id, this.#service.nodeId, ...counts]).catch(() => undefined); // the querying node times out
  }

  async #say(words: readonly (string | number)[]): Promise<void> {
    const commands = [['publish', ROLL_CALL, words.join(' ')].map(fromLatin1)];
    const result = await this.#store.run({ commands, keys: [], resp3: false });
    if (result.replies()[0]?.startsWith('-')) refuse(TOO_MANY);
  }
}
