// A link to a cluster: one WebSocket at a time, to the leader where it is known, to any replica otherwise; and shortcuts to other
// nodes that lead shards.
//
// | socket            | event                        | what happens                                                       |
// |-------------------|------------------------------|--------------------------------------------------------------------|
// | none              | start, or the wait is over   | dial the leader last heard of, else the next endpoint              |
// | dialling          | welcome                      | up                                                                 |
// | dialling          | failure                      | dial the next endpoint; after all of them, wait (doubling, jitter) |
// | up                | failure                      | down; dial another one at once, or wait if this happens repeatedly |
// | up                | somebody else leads          | dial the leader beside it, within `MOVE_MS`                        |
// | up, and dialling  | welcome                      | down, up: on the new one. The old one is closed                    |
// | up                | `stay`                       | no leader is dialled before that is over                           |
// | up, and dialling  | failure of the new one       | stay; ask it again at the earliest `FOLLOW_PAUSE_MS` later         |
// | up                | no leader is known there     | dial the next endpoint beside it, unless one is heard of first     |
//
// | none              | all are of another cluster   | ended, if it was up before: the cluster of this client is gone     |
// | none              | some are, the rest are away  | displaced, after `DISPLACED_MS`; it dials on                       |
//
// Any replica forwards, so a leader that cannot be reached from here costs a hop, not the service.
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
  /** host:port, at least one. */
  readonly endpoints: readonly string[];
  /** The cluster id; empty: that of the first replica that answers, from then on. */
  readonly cluster: string;
  readonly name: string;
  readonly connectTimeoutMs: number;
  readonly silenceMs: number;
  readonly clock: Clock;
  readonly random: Random;
  readonly dial: Dial;
  readonly tls?: Tls | undefined;
}

export interface ClusterLinkEvents {
  connected(welcome: Welcome, address: string): void;
  disconnected(reason: EraftError): void;
  /** An endpoint was tried and did not answer well. */
  unreached(reason: EraftError, address: string): void;
  leader(leader: Leader): void;
  /** The cluster is gone, another one is in its place: nothing comes after this. */
  ended(): void;
  /** No endpoint could be reached, all for reasons that waiting does not mend. */
  hopeless(reason: EraftError): void;
}

/** A connection that lasted so long was a good one. */
const STEADY_MS = 1_000;

/** An election is over by then, as a rule; a replica that is cut off from the others never hears of its outcome. Twice that at most. */
const LEADERLESS_MS = 1_500;

/** Hints of replicas that disagree, as around an election, do not send a client back and forth faster than this. */
const FOLLOW_PAUSE_MS = 100;

/**
 * Within this time all clients of a former leader go to the next one. It forwards meanwhile; and the next one has the most to do in its
 * first moments, for which thousands of new connections must not make everybody wait.
 */
const MOVE_MS = 200;

/** A cluster that restarts is back by then, as a rule. So one wrong endpoint does not end watches at each short break. */
const DISPLACED_MS = 10_000;

/** Addresses that are remembered beside those of the options. */
const LEARNT_MAX = 64;

export class ClusterLink implements Link {
  readonly #options: ClusterLinkOptions;
  readonly #listener: ClusterLinkEvents;
  readonly #backoff: Backoff;
  #events: LinkEvents | undefined;
  #stopWatching: (() => void) | undefined;
  #cluster: string;
  /** Those of the options, then those that a replica has named. */
  #endpoints: readonly string[];
  #current: ReplicaSocket | undefined;
  readonly #shortcuts: Shortcuts;
  #dialling: ReplicaSocket | undefined;
  #leader: Leader | undefined;
  /** The endpoint to dial next; how many were tried in this round, and how many of them will never do. */
  #next: number;
  #tried = 0;
  #hopeless = 0;
  /** One of this round has not accepted the credentials. */
  #denial: EraftError | undefined;
  /** Endpoints of this round that lead to another cluster, and what they said. */
  readonly #strangers = new Map<string, EraftError>();
  #upAt = Number.NEGATIVE_INFINITY;
  /** When the last connection broke. */
  #lostAt = Number.POSITIVE_INFINITY;
  /** Was the connection before this one up for a moment only? */
  #wasBrief = false;
  #followTimer: Timer | undefined;
  /** No leader is dialled before. */
  #followFrom = Number.NEGATIVE_INFINITY;
  /** How many need the connection as it is: for a pinned view, or for the answer to an administrator. */
  #stays = 0;
  /** The replica that it is connected to was removed: it can do nothing more for anybody. */
  #isLetGo = false;
  /** Runs while the replica that it is connected to knows no leader. */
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
      const reason = new EraftError('ERAFT_UNAVAILABLE', 'an authority is no longer trusted');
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

  /** Dials the leader while connected to another replica. */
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

  /** Dials the next endpoint while connected to a replica that knows no leader. */
  #tryAnother(): void {
    const here = this.#current?.address;
    if (here === undefined) return;
    if (this.#dialling === undefined) this.#dial(this.#nextEndpoint(here));
    this.leaderless(); // until one is heard of, here or there
  }

  #stopSearch(): void {
    this.#leaderlessTimer?.cancel();
    this.#leaderlessTimer = undefined;
  }

  /** @param not - this one only if there is no other */
  #nextEndpoint(not: string): string {
    const endpoints = this.#endpoints;
    if (endpoints[this.#next % endpoints.length] === not) this.#next++;
    const address = endpoints[this.#next % endpoints.length];
    if (address === undefined) throw new Error('a cluster link without endpoints');
    this.#next++;
    return address;
  }

  /** Dials while connected to nobody. @param lost - where it was connected until now: the last one to be tried */
  #dialNext(lost = ''): void {
    if (this.#events === undefined || this.#current !== undefined || this.#dialling !== undefined) return;
    const leader = this.#leader;
    if (this.#tried === 0 && leader !== undefined && isEndpoint(leader.address)) {
      this.#leader = undefined; // once: if it cannot be reached, it may not be the leader any more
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
    // A replica that knows no leader is left all the same: nothing else would go on.
    if (before !== undefined && this.#hasToStay && this.#leaderlessTimer === undefined) {
      socket.close();
      return;
    }
    this.#current = socket;
    this.#isLetGo = false;
    // Sessions and revisions mean nothing to another cluster: from now on only this one will do.
    this.#cluster = welcome.cluster;
    this.#beginRound();
    this.#upAt = this.#options.clock.now();
    if (before !== undefined) {
      before.close();
      this.#events?.down(new EraftError('ERAFT_UNAVAILABLE', `left ${before.address} for ${socket.address}`));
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
      // Stays where it was, unless somebody else leads by now.
      if (this.#leader?.address !== socket.address) this.#approachLeader();
      else if (this.#isLetGo) this.leaderless(); // here nothing goes on, and nobody else may be named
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

  /** A round has found another cluster, and no node of ours. Ours may be replaced, or only away. */
  #tellOfStranger(cause: EraftError): void {
    this.#events?.down(cause); // says more than that others are away
    if (this.#options.clock.now() - this.#lostAt < DISPLACED_MS) return;
    const text =
      `no node of this client's cluster has answered for ${DISPLACED_MS / 1_000} s, and ${cause.message}. ` +
      'If the cluster was restored or made anew, connect again. If not, correct the endpoints';
    this.#events?.displaced?.(new EraftError('ERAFT_WRONG_CLUSTER', text, { cause }));
  }

  #beginRound(): void {
    this.#tried = 0;
    this.#hopeless = 0;
    this.#denial = undefined;
    this.#strangers.clear();
  }

  /**
   * Every endpoint leads to another cluster: made anew, or restored. What this client knows (its session, revisions, which of its
   * writes may have been applied) means nothing there, so it does not go on there by itself.
   */
  #end(cause: EraftError): void {
    const events = this.#events;
    const text =
      `the cluster ${this.#cluster} of this client is gone: another one answers at its endpoints, made anew or restored. ` +
      'Connect again to go on there';
    this.close();
    this.#listener.ended();
    events?.ended(new EraftError('ERAFT_WRONG_CLUSTER', text, { cause }));
  }

  /** At once, unless replicas say welcome and are gone again, one after the other: they must not be dialled in a loop. */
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
