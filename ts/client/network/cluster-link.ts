// The network transport. It keeps one main WebSocket: to the meta group's leader if that is known, and otherwise to any
// node. Additional connections go directly to shard leaders (shortcuts.ts). Every node forwards requests, so a leader
// that the client cannot reach costs only an extra hop.
//
// A *round* is one attempt to connect to each known endpoint.
//
// | State                | Event                             | Action                                                  |
// |----------------------|-----------------------------------|---------------------------------------------------------|
// | disconnected         | start, or backoff elapsed         | dial the last known leader, else the next endpoint      |
// | dialling             | handshake done                    | `onUp`                                                  |
// | dialling             | failure                           | dial the next endpoint; back off after a full round     |
// | connected            | failure                           | `onDown`; redial at once, or back off if this repeats   |
// | connected            | another node is the leader        | also dial the leader, within `FOLLOW_JITTER_MS`         |
// | connected            | `pinConnection`                   | do not dial the leader until unpinned                   |
// | connected            | the node has no leader            | also dial the next endpoint, unless a leader appears    |
// | connected + dialling | handshake done                    | close the old socket; `onDown`, then `onUp`             |
// | connected + dialling | the new socket fails              | keep the old one; wait `FOLLOW_INTERVAL_MS` to retry    |
// | disconnected         | all endpoints are another cluster | `onEnded`, if the client was ever connected             |
// | disconnected         | some are, the others are down     | `onForeignCluster` after `FOREIGN_CLUSTER_MS`; continue |
import type { Clock, Random, Timer } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { FEATURE, type Features, type Leader, type Welcome } from '../../proto/control-frames.js';
import type { Tls } from '../../tls/tls.js';
import { Backoff } from '../backoff.js';
import type { Link, LinkEvents } from '../link.js';
import { isEndpoint } from './endpoints.js';
import { type Dial, ReplicaSocket, type SocketEvents } from './replica-socket.js';
import { Shortcuts } from './shortcuts.js';

export interface ClusterLinkOptions {
  /** At least one address, as host:port. */
  readonly endpoints: readonly string[];
  /** The expected cluster id. If empty, the id of the first node that responds is adopted. */
  readonly cluster: string;
  readonly name: string;
  readonly connectTimeoutMs: number;
  readonly silenceMs: number;
  readonly clock: Clock;
  readonly random: Random;
  readonly dial: Dial;
  readonly tls?: Tls | undefined;
}

/** Receives the connection changes from which `Client` derives its public state and events. */
export interface ClusterLinkEvents {
  connected(welcome: Welcome, address: string): void;
  disconnected(reason: EraftError): void;
  /** An attempt to connect to `address` has failed. */
  unreached(reason: EraftError, address: string): void;
  leader(leader: Leader): void;
  /** The client's cluster has been replaced by another one. No further events follow. */
  ended(): void;
  /** A full round has failed with errors that retrying cannot fix. */
  hopeless(reason: EraftError): void;
}

/** A connection that lasts this long resets the reconnect backoff. */
const STEADY_MS = 1_000;

/**
 * How long to stay with a node that has no leader; jitter up to doubles it. An election normally finishes in this time,
 * but a partitioned node never learns the result.
 */
const LEADERLESS_MS = 1_500;

/** The minimum time between attempts to dial a leader. It limits flapping while nodes disagree about the leader. */
const FOLLOW_PAUSE_MS = 100;

/**
 * After a leader change, each client waits a random time up to this before it switches. The old node forwards requests
 * in the meantime. A new leader is busiest right after its election, and thousands of simultaneous connections would
 * stall it.
 */
const MOVE_MS = 200;

/**
 * How long the cluster must be unreachable before an endpoint of another cluster is reported. A restart normally
 * finishes sooner, so one misconfigured endpoint does not end watches at every short outage.
 */
const DISPLACED_MS = 10_000;

/** The maximum number of discovered addresses that are kept in addition to the configured ones. */
const LEARNT_MAX = 64;

export class ClusterLink implements Link {
  readonly #options: ClusterLinkOptions;
  readonly #listener: ClusterLinkEvents;
  readonly #backoff: Backoff;
  #events: LinkEvents | undefined;
  #stopWatching: (() => void) | undefined;
  #cluster: string;
  /** The configured endpoints, followed by the discovered ones. */
  #endpoints: readonly string[];
  #current: ReplicaSocket | undefined;
  readonly #shortcuts: Shortcuts;
  #dialling: ReplicaSocket | undefined;
  #leader: Leader | undefined;
  /**
   * The index of the next endpoint to dial. The two fields below count this round's attempts and its permanent
   * failures.
   */
  #next: number;
  #tried = 0;
  #hopeless = 0;
  /** Set if a node rejected the credentials in this round. */
  #denial: EraftError | undefined;
  /** The endpoints that turned out to belong to another cluster in this round, with their errors. */
  readonly #strangers = new Map<string, EraftError>();
  #upAt = Number.NEGATIVE_INFINITY;
  /** The time at which the last connection was lost. */
  #lostAt = Number.POSITIVE_INFINITY;
  /** True if the previous connection lasted less than `STABLE_CONNECTION_MS`. */
  #wasBrief = false;
  #followTimer: Timer | undefined;
  /** The earliest time at which a leader may be dialled. */
  #followFrom = Number.NEGATIVE_INFINITY;
  /** The number of active `pinConnection` calls, from read snapshots and administrative requests. */
  #stays = 0;
  /** True if the connected node was removed from the cluster, and so cannot serve requests. */
  #isLetGo = false;
  /** Runs while the connected node has no leader. */
  #leaderlessTimer: Timer | undefined;

  constructor(options: ClusterLinkOptions, listener: ClusterLinkEvents) {
    this.#options = options;
    this.#listener = listener;
    this.#cluster = options.cluster;
    this.#endpoints = options.endpoints;
    this.#next = Math.floor(options.random() * options.endpoints.length);
    this.#backoff = new Backoff(options.clock, options.random, { firstMs: 50, mostMs: 2_000 });
    this.#shortcuts = new Shortcuts({
      ...options,
      dial: (address, events) => this.#socketTo(address, events, FEATURE.direct),
      onFrame: (frame) => this.#events?.frame(frame),
      onLost: (requests, reason) => this.#events?.lost(requests, reason),
    });
  }

  open(events: LinkEvents): void {
    this.#events = events;
    this.#stopWatching = this.#options.tls?.watch((trustsLess) => {
      if (!trustsLess) return;
      const reason = new EraftError('ERAFT_UNAVAILABLE', 'a certificate authority is no longer trusted');
      this.#shortcuts.failAll(reason);
      this.#current?.fail(reason);
    });
    this.#dialNext();
  }

  send(frame: Uint8Array): void {
    if (!this.#shortcuts.send(frame, this.#current?.welcome?.replica)) this.#current?.send(frame);
  }

  fail(reason: EraftError): void {
    if (!this.#shortcuts.fail(reason)) this.#current?.fail(reason);
  }

  lead(group: number, leader: Leader): void {
    this.#shortcuts.lead(group, leader);
  }

  learn(endpoints: string, all: boolean): void {
    const given = this.#options.endpoints;
    const told = endpoints.split(',').filter((address) => isEndpoint(address) && !given.includes(address));
    const known = all ? [] : this.#endpoints.slice(given.length);
    this.#endpoints = [...given, ...new Set([...told, ...known].slice(0, LEARNT_MAX))];
  }

  follow({ id, address, removed = false }: Leader): void {
    const leader = { id, address };
    if (removed) this.#isLetGo = true;
    this.#stopSearch();
    if (leader.id !== this.#leader?.id || leader.address !== this.#leader.address) {
      const { clock, random } = this.#options;
      if (this.#leader !== undefined) this.#followFrom = Math.max(this.#followFrom, clock.now() + random() * MOVE_MS);
      this.#leader = leader;
      this.#listener.leader(leader);
    }
    this.#approachLeader();
  }

  stay(): () => void {
    this.#stays++;
    return () => {
      if (--this.#stays === 0) this.#approachLeader();
    };
  }

  leaderless(): void {
    if (this.#leaderlessTimer !== undefined || this.#endpoints.length < 2) return;
    const { clock, random } = this.#options;
    this.#leaderlessTimer = clock.after(LEADERLESS_MS * (1 + random()), () => {
      this.#leaderlessTimer = undefined;
      this.#tryAnother();
    });
  }

  close(): void {
    this.#events = undefined;
    this.#stopWatching?.();
    this.#backoff.cancel();
    this.#stopSearch();
    this.#followTimer?.cancel();
    this.#shortcuts.close();
    this.#dialling?.close();
    this.#current?.close();
    this.#dialling = undefined;
    this.#current = undefined;
  }

  get #hasToStay(): boolean {
    return this.#stays > 0 && !this.#isLetGo;
  }

  /** Dials the leader while connected to another node. */
  #approachLeader(): void {
    const leader = this.#leader;
    if (this.#hasToStay) return;
    if (this.#current === undefined || this.#dialling !== undefined || this.#followTimer !== undefined) return;
    if (leader === undefined || leader.id === this.#current.welcome?.replica || !isEndpoint(leader.address)) return;
    const { clock } = this.#options;
    const wait = this.#followFrom - clock.now();
    if (wait > 0) {
      this.#followTimer = clock.after(wait, () => {
        this.#followTimer = undefined;
        this.#approachLeader();
      });
    } else {
      this.#followFrom = clock.now() + FOLLOW_PAUSE_MS;
      this.#dial(leader.address);
    }
  }

  /** Dials the next endpoint while connected to a node that has no leader. */
  #tryAnother(): void {
    const here = this.#current?.address;
    if (here === undefined) return;
    if (this.#dialling === undefined) this.#dial(this.#nextEndpoint(here));
    this.leaderless(); // Repeat until some node reports a leader.
  }

  #stopSearch(): void {
    this.#leaderlessTimer?.cancel();
    this.#leaderlessTimer = undefined;
  }

  /** Returns the next endpoint in round-robin order. Returns `avoid` only if there is no other. */
  #nextEndpoint(not: string): string {
    const endpoints = this.#endpoints;
    if (endpoints[this.#next % endpoints.length] === not) this.#next++;
    const address = endpoints[this.#next % endpoints.length];
    if (address === undefined) throw new Error('the transport has no endpoints');
    this.#next++;
    return address;
  }

  /**
   * Dials the last known leader or the next endpoint, while disconnected.
   *
   * @param lostAddress - The address of the connection that was just lost. Another endpoint is preferred.
   */
  #dialNext(lost = ''): void {
    if (this.#events === undefined || this.#current !== undefined || this.#dialling !== undefined) return;
    const leader = this.#leader;
    if (this.#tried === 0 && leader !== undefined && isEndpoint(leader.address)) {
      this.#leader = undefined; // Try it only once: if it is unreachable, it may no longer be the leader.
      this.#dial(leader.address);
      return;
    }
    this.#tried++;
    this.#dial(this.#nextEndpoint(lost));
  }

  #dial(address: string): void {
    this.#dialling = this.#socketTo(address, {
      welcome: (socket, welcome) => this.#onWelcome(socket, welcome),
      frame: (socket, frame) => {
        if (socket === this.#current) this.#events?.frame(frame);
      },
      gone: (socket, reason) => this.#onGone(socket, reason),
    });
  }

  #socketTo(address: string, events: SocketEvents, features?: Features): ReplicaSocket {
    const { clock, name, connectTimeoutMs, silenceMs, dial, tls } = this.#options;
    return new ReplicaSocket(
      { address, cluster: this.#cluster, name, connectTimeoutMs, silenceMs, clock, dial, tls, features },
      events,
    );
  }

  #onWelcome(socket: ReplicaSocket, welcome: Welcome): void {
    const before = this.#current;
    this.#dialling = undefined;
    // A pinned connection is kept, unless its node has no leader: then no request could make progress there.
    if (before !== undefined && this.#hasToStay && this.#leaderlessTimer === undefined) {
      socket.close();
      return;
    }
    this.#current = socket;
    this.#isLetGo = false;
    // Sessions and revisions are meaningless in another cluster, so accept only this cluster from now on.
    this.#cluster = welcome.cluster;
    this.#beginRound();
    this.#upAt = this.#options.clock.now();
    if (before !== undefined) {
      before.close();
      this.#events?.down(new EraftError('ERAFT_UNAVAILABLE', `switched from ${before.address} to ${socket.address}`));
    }
    this.#listener.connected(welcome, socket.address);
    this.#events?.up(welcome);
  }

  #onGone(socket: ReplicaSocket, reason: EraftError): void {
    if (socket === this.#current) {
      this.#current = undefined;
      this.#lostAt = this.#options.clock.now();
      this.#stopSearch();
      this.#listener.disconnected(reason);
      this.#events?.down(reason);
      if (this.#leader?.address === socket.address) this.#leader = undefined;
      this.#dialAgain(socket.address);
      return;
    }
    if (socket !== this.#dialling) return;
    this.#dialling = undefined;
    if (this.#current !== undefined) {
      // Keep the current connection, unless the leader has changed again.
      if (this.#leader?.address !== socket.address) this.#approachLeader();
      else if (this.#isLetGo) this.leaderless(); // A removed node may never report another leader, so search for one.
      return;
    }
    if (isForGood(reason)) this.#hopeless++;
    if (reason.code === 'ERAFT_WRONG_CLUSTER') this.#strangers.set(socket.address, reason);
    if (reason.code === 'ERAFT_UNAUTHENTICATED') this.#denial = reason;
    this.#listener.unreached(reason, socket.address);
    this.#events?.down(reason);
    const { endpoints } = this.#options;
    if (this.#tried < this.#endpoints.length) {
      this.#dialNext();
      return;
    }
    if (this.#denial !== undefined) this.#events?.denied?.(this.#denial);
    if (this.#denial !== undefined || this.#hopeless >= endpoints.length)
      this.#listener.hopeless(this.#denial ?? reason);
    const [stranger] = this.#strangers.values();
    const replaced = endpoints.every((address) => this.#strangers.has(address));
    this.#beginRound();
    if (replaced && this.#upAt > Number.NEGATIVE_INFINITY) {
      this.#end(reason);
      return;
    }
    if (stranger !== undefined) this.#tellOfStranger(stranger);
    this.#backoff.wait(() => this.#dialNext());
  }

  /**
   * Handles a round that found another cluster and no node of the client's own, which may have been replaced or may
   * only be down.
   */
  #tellOfStranger(cause: EraftError): void {
    this.#events?.down(cause); // This error is more informative than those of the unreachable endpoints.
    if (this.#options.clock.now() - this.#lostAt < DISPLACED_MS) return;
    const text =
      `no node of this client's cluster has responded for ${DISPLACED_MS / 1_000} s, and ${cause.message}. ` +
      'If the cluster was restored or recreated, connect a new client. Otherwise, correct the endpoints';
    this.#events?.displaced?.(new EraftError('ERAFT_WRONG_CLUSTER', text, { cause }));
  }

  #beginRound(): void {
    this.#tried = 0;
    this.#hopeless = 0;
    this.#denial = undefined;
    this.#strangers.clear();
  }

  /**
   * Ends the transport because every endpoint belongs to another cluster, for example after a restore. The client's
   * sessions, revisions and unconfirmed writes are meaningless there, so it must not continue silently.
   */
  #end(cause: EraftError): void {
    const events = this.#events;
    const text =
      `cluster ${this.#cluster} was replaced: all endpoints now belong to a recreated or restored cluster. ` +
      'Connect a new client to use it';
    this.close();
    this.#listener.ended();
    events?.ended(new EraftError('ERAFT_WRONG_CLUSTER', text, { cause }));
  }

  /**
   * Reconnects immediately, but backs off after two short-lived connections in a row. This avoids a tight loop with
   * nodes that accept a connection and then drop it.
   */
  #dialAgain(lost: string): void {
    const wasSteady = this.#options.clock.now() - this.#upAt >= STEADY_MS;
    if (wasSteady) this.#backoff.reset();
    if (wasSteady || !this.#wasBrief) this.#dialNext(lost);
    else this.#backoff.wait(() => this.#dialNext(lost));
    this.#wasBrief = !wasSteady;
  }
}

function isForGood({ code }: EraftError): boolean {
  return ['ERAFT_WRONG_CLUSTER', 'ERAFT_VERSION', 'ERAFT_CONFIG', 'ERAFT_TLS', 'ERAFT_UNAUTHENTICATED'].includes(code);
}
