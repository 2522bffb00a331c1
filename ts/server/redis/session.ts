// The state that Redis commands use: a Session for each connection, and one RedisContext that all connections share.

import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { KeyedMap } from '../../base/keyed-hash.js';
import type { Logger } from '../../base/logger.js';
import type { Caller, ConnectionSlots, Credentials } from '../../kv/auth/access-control.js';
import type { Broker } from './broker.js';
import { postProcessReply, type ReplicatedCommand } from './command.js';
import type { LruCache } from './lru-cache.js';
import { PipelinedReads } from './pipelined-reads.js';
import type { PreAuthConnections } from './pre-auth.js';
import type { Reply } from './replies.js';
import type { PausableConnection, ScriptQueues } from './script-queue.js';
import type { Sentinel } from './sentinel.js';
import type { RedisService, RedisStats } from './service.js';
import { encodedBytes, type RedisRequest, type RedisResult, type RedisStore } from './store.js';
import type { TimeSlicer } from './time-slicer.js';
import { Transaction } from './transaction.js';

export interface RedisContext {
  /** This node's key-value service, which also provides access control. */
  readonly service: RedisService;
  /** Reads and writes keys on behalf of Redis commands. */
  readonly store: RedisStore;
  /** Holds the pub/sub subscriptions. */
  readonly broker: Broker;
  /** Emulates Redis Sentinel, so that clients can find another node when theirs fails. */
  readonly sentinel: Sentinel;
  /** Maps SHA-1 digests to script sources. */
  readonly scripts: LruCache;
  /** Maps SCAN cursors to the last key that was returned. */
  readonly cursors: LruCache;
  readonly scriptQueues: ScriptQueues;
  readonly sessions: Set<Session>;
  readonly slots: ConnectionSlots;
  /** The connections that have not yet authenticated. */
  readonly preAuth: PreAuthConnections;
  readonly stats: RedisStats;
  /** Spreads long work over several event-loop turns. */
  readonly timeSlicer: TimeSlicer;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** The operations on a connection that commands may use. */
export interface SessionConnection extends PausableConnection {
  readonly address: string;
  /** The common name of the client's verified certificate. */
  readonly certificateName: string | undefined;
  /** Sends a message that is not a reply, such as a pub/sub message, after the replies that are already pending. */
  push(message: Reply): void;
  /** Adds `bytes` to the connection's memory usage. A negative value releases memory. */
  trackMemory(bytes: number): void;
  /** Closes the connection after replying to the commands in flight. */
  end(): void;
  /** Closes the connection immediately. */
  destroy(): void;
}

export class Session {
  readonly context: RedisContext;
  readonly connection: SessionConnection;
  readonly id: number;
  readonly transaction = new Transaction(this);
  readonly reads: PipelinedReads;
  /** The channel names and patterns to which the client has subscribed. */
  readonly subscribed = { channel: new KeyedMap<string, true>(), pattern: new KeyedMap<string, true>() };
  readonly clientInfo = { name: '', 'lib-name': '', 'lib-ver': '' };
  /** Resolves when the most recent SUBSCRIBE has completed. It never rejects. */
  lastSubscribe: Promise<unknown> = Promise.resolve();
  resp3 = false;
  /**
   * True from a SELECT of another database until `SELECT 0`. Some clients ignore the error of that SELECT, and their
   * commands must not reach the keys of database 0, which probably belong to another application.
   */
  wantsOtherDatabase = false;
  /** The authenticated user, with permissions and quota. Undefined until the client has authenticated. */
  caller: Caller | undefined;
  /**
   * The size of the session's requests to the state machine that have no result yet. It can far exceed what the client
   * has sent, because EVALSHA expands to the script's source, and a script carries its user's key prefixes.
   */
  replicatingBytes = 0;

  constructor(context: RedisContext, connection: SessionConnection, id: number) {
    this.context = context;
    this.connection = connection;
    this.id = id;
    this.reads = new PipelinedReads(context.store, connection);
    this.reset();
  }

  get subscriptions(): number {
    return this.subscribed.channel.size + this.subscribed.pattern.size;
  }

  /**
   * True for a RESP2 client with subscriptions. Such a client may run only a few commands, because RESP2 cannot
   * distinguish pub/sub messages from replies.
   */
  get isInSubscriberMode(): boolean {
    return !this.resp3 && this.subscriptions > 0;
  }

  /** Returns the session to the state of a new connection, as the RESET command does. */
  reset(): void {
    this.context.broker.unsubscribeAll(this);
    this.transaction.discard();
    this.resp3 = false;
    this.wantsOtherDatabase = false;
    this.clientInfo.name = '';
    this.caller?.close();
    this.caller = undefined;
    const { certificateName } = this.connection;
    // This succeeds without AUTH if access control is off, or if the certificate identifies a user.
    const authError = this.authenticate(
      certificateName === undefined ? undefined : { user: '', secret: '', certificate: certificateName },
    );
    if (authError !== undefined) this.context.preAuth.add(this.connection);
  }

  /** Changes the session's user. On failure, returns the error and keeps the previous user. */
  authenticate(credentials: Credentials | undefined): EraftError | undefined {
    const { context, connection, caller: previous } = this;
    const authRequest = {
      protocol: 'redis',
      socket: { remote: connection.address },
      credentials,
      onRevoked: () => connection.end(),
      slots: context.slots,
    } as const;
    // On success, this also closes `previous`.
    const caller = context.service.access.authenticate(authRequest, previous);
    if (EraftError.is(caller)) return caller;
    if (caller.name !== previous?.name) {
      context.broker.unsubscribeAll(this);
      if (this.transaction.isWatching) this.transaction.invalidateWatch();
    }
    this.caller = caller;
    // Subscriptions count against the user's quota of *watches*, eraft's streams of key changes. Those are unrelated to
    // the Redis WATCH command.
    caller.setWatchCount(this.subscriptions);
    context.preAuth.delete(connection);
    return undefined;
  }

  /**
   * Executes one command in the state machine, through the Raft log. If the command names a key that has changed since
   * WATCH, the next EXEC fails.
   */
  async runReplicated(command: ReplicatedCommand): Promise<Reply> {
    // `aclScope` lists the key prefixes that a script may access. `watched` holds the versions that WATCH saw.
    const { args, keys, aclScope } = command;
    const watched = this.transaction.watchedStampsFor(keys);
    const result = await this.runInStateMachine({ commands: [args], keys, resp3: this.resp3, watched, aclScope });
    if (result.hasWatchedKeyChanged) this.transaction.invalidateWatch();
    return postProcessReply(command, result.replies()[0]);
  }

  /** Sends a request through the Raft log. Charges its memory to the connection, and its work to the user. */
  async runInStateMachine(request: RedisRequest): Promise<RedisResult> {
    const { caller, connection, context } = this;
    const { commands, aclScope } = request;
    const bytes = encodedBytes(commands) + (aclScope ? encodedBytes([aclScope.read, aclScope.write]) : 0);
    // Only scripts and transactions have an `aclScope`. Other commands cannot do as much work.
    const fairShare = aclScope && caller?.fairShare;
    const schedule: RedisRequest['schedule'] =
      fairShare && ((execution) => context.scriptQueues.get(fairShare, execution).run(execution, connection));
    this.replicatingBytes += bytes;
    connection.trackMemory(bytes);
    try {
      return await context.store.run({ ...request, schedule, onWork: (work) => caller?.chargeWork(work) });
    } finally {
      this.replicatingBytes -= bytes;
      connection.trackMemory(-bytes);
    }
  }
}
