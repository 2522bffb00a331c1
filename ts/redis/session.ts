// The state that commands use: a Session for each connection, and one RedisContext that all connections share.

import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import type { Caller, Credentials } from '../kv/access/access.js';
import type { Broker } from './broker.js';
import { finished, type Logged } from './command.js';
import type { Pace } from './pace.js';
import type { Recent } from './recent.js';
import type { Reply } from './replies.js';
import type { Sentinel } from './sentinel.js';
import type { RedisCounts, RedisService } from './service.js';
import type { RedisStore } from './store.js';
import type { Strangers } from './strangers.js';
import { Transaction } from './transaction.js';

export interface Shared {
  readonly service: RedisService;
  readonly store: RedisStore;
  readonly broker: Broker;
  readonly sentinel: Sentinel;
  /** Maps SHA-1 digests to script sources. */
  readonly scripts: Recent;
  /** Maps SCAN cursors to the last key that was returned. */
  readonly cursors: Recent;
  readonly sessions: Set<Session>;
  readonly strangers: Strangers;
  readonly counts: RedisCounts;
  readonly pace: Pace;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** The operations on a connection that commands may use. */
export interface Line {
  readonly address: string;
  /** The common name of the client's verified certificate. */
  readonly certificate: string | undefined;
  readonly isClosed: boolean;
  /** Sends an out-of-band message after the replies that are already pending. */
  push(message: Reply): void;
  /** Adds `bytes` to the connection's memory usage. A negative value releases memory. */
  hold(bytes: number): void;
  /** Closes the connection after replying to the commands in flight. */
  end(): void;
  /** Closes the connection immediately. */
  destroy(): void;
}

export class Session {
  readonly shared: Shared;
  readonly line: Line;
  readonly id: number;
  readonly transaction = new Transaction(this);
  readonly subscribed = { channel: new Set<string>(), pattern: new Set<string>() };
  readonly about = { name: '', 'lib-name': '', 'lib-ver': '' };
  /** Resolves when the most recent SUBSCRIBE has completed. It never rejects. */
  subscribing: Promise<unknown> = Promise.resolve();
  resp3 = false;
  /** Undefined until the client has authenticated. */
  caller: Caller | undefined;

  constructor(shared: Shared, line: Line, id: number) {
    this.shared = shared;
    this.line = line;
    this.id = id;
    this.reset();
  }

  get subscriptions(): number {
    return this.subscribed.channel.size + this.subscribed.pattern.size;
  }

  /**
   * True for a RESP2 client with subscriptions. It may run only a few commands, because messages look like replies in
   * RESP2.
   */
  get onlyListens(): boolean {
    return !this.resp3 && this.subscriptions > 0;
  }

  reset(): void {
    this.shared.broker.leaveAll(this);
    this.transaction.discard();
    this.resp3 = false;
    this.about.name = '';
    this.caller?.close();
    this.caller = undefined;
    const { certificate } = this.line;
    const refusal = this.logIn(certificate === undefined ? undefined : { user: '', secret: '', certificate });
    if (refusal !== undefined) this.shared.strangers.add(this.line);
  }

  /** Changes the session's user. On failure, returns the error and keeps the previous user. */
  logIn(credentials: Credentials | undefined): EraftError | undefined {
    const { shared, line, caller: before } = this;
    const visitor = { protocol: 'redis', socket: { remote: line.address }, credentials, onRevoked: () => line.end() } as const;
    const caller = shared.service.access.authenticate(visitor, before);
    if (EraftError.is(caller)) return caller;
    if (caller.name !== before?.name) {
      shared.broker.leaveAll(this);
      if (this.transaction.isWatching) this.transaction.spoil();
    }
    this.caller = caller;
    caller.setWatchCount(this.subscriptions);
    shared.strangers.delete(line);
    return undefined;
  }

  /** Executes one command in the state machine, through the Raft log. */
  async log(logged: Logged): Promise<Reply> {
    const { words, keys, fence } = logged;
    const watched = this.transaction.watchedAmong(keys);
    const result = await this.shared.store.run({ commands: [words], keys, resp3: this.resp3, watched, fence });
    if (result.hasWatchedKeyChanged) this.transaction.spoil();
    return finished(logged, result.replies()[0]);
  }
}
