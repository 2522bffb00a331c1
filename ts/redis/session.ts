// What commands work with: the state of one connection, and what all connections of a door share.
import type { Clock } from '../base/clock.js';
import { EraftError } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import type { FrameService } from '../client/local-link.js';
import { type AccessPolicy, type Caller, identify } from '../kv/access.js';
import type { ClusterStatus } from '../kv/status.js';
import type { Broker } from './broker.js';
import { finished, type Logged } from './command.js';
import type { Pace } from './pace.js';
import type { Recent } from './recent.js';
import type { Reply } from './replies.js';
import type { Sentinel } from './sentinel.js';
import type { RedisStore } from './store.js';
import { Transaction } from './transaction.js';

/** The part of KvService that the door uses. */
export interface RedisService extends FrameService {
  readonly replica: number;
  readonly access: AccessPolicy;
  /** Where clients reach this replica by its own protocol. */
  status(): { readonly address: string };
  clusterStatus(timeoutMs?: number): Promise<ClusterStatus>;
  addToStatus(fields: () => object): void;
  onLeaderChange(listener: () => void): () => void;
}

export interface RedisCounts {
  connections: number;
  opened: number;
  /** Connections that were refused or closed, for a limit. */
  dropped: number;
  commands: number;
  errors: number;
  subscriptions: number;
  heldBytes: number;
}

export interface Shared {
  readonly service: RedisService;
  readonly store: RedisStore;
  readonly broker: Broker;
  readonly sentinel: Sentinel;
  /** Sources by their SHA-1, and last keys by cursor. */
  readonly scripts: Recent;
  readonly cursors: Recent;
  readonly sessions: Set<Session>;
  readonly counts: RedisCounts;
  readonly pace: Pace;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** The connection, as far as commands see it. */
export interface Line {
  readonly address: string;
  readonly isClosed: boolean;
  /** Sends something that nobody has asked for, behind the replies that are due. */
  push(message: Reply): void;
  /** Counts memory that a command holds, or gives back. */
  hold(bytes: number): void;
  /** Answers what is under way, and closes. */
  end(): void;
}

export class Session {
  readonly shared: Shared;
  readonly line: Line;
  readonly id: number;
  readonly transaction = new Transaction(this);
  readonly subscribed = { channel: new Set<string>(), pattern: new Set<string>() };
  readonly about = { name: '', 'lib-name': '', 'lib-ver': '' };
  /** The last SUBSCRIBE. Never rejects. */
  subscribing: Promise<unknown> = Promise.resolve();
  resp3 = false;
  /** undefined: AUTH comes first. */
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

  /** In RESP2 a message looks like a reply, so who subscribes can do little else. */
  get onlyListens(): boolean {
    return !this.resp3 && this.subscriptions > 0;
  }

  reset(): void {
    this.shared.broker.leaveAll(this);
    this.transaction.discard();
    this.resp3 = false;
    this.about.name = '';
    const caller = identify(this.shared.service.access, 'redis');
    this.caller = EraftError.is(caller) ? undefined : caller;
  }

  /** Has the state machine run one command. */
  async log(logged: Logged): Promise<Reply> {
    const { words, keys } = logged;
    const watched = this.transaction.watchedAmong(keys);
    const result = await this.shared.store.run({ commands: [words], keys, resp3: this.resp3, watched });
    if (result.hasWatchedKeyChanged) this.transaction.spoil();
    return finished(logged, result.replies()[0]);
  }
}
