import { EraftError } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import { confStateOf, type GroupConf } from '../proto/group-conf.js';
import type { ControlMessage, ShardDescriptor } from '../proto/group-words.js';
import type { Configuration, AutoSplitRequest, PlacementRequest, ShardInfo } from '../proto/placement.js';
import { areSameNodes } from '../proto/placement.js';
import { effectiveSplitLimits } from '../proto/splitting.js';
import { type Atlas, FIRST_SHARD } from './atlas.js';
import { Choices } from './choices.js';
import { History } from './history.js';
import { Moves } from './moves.js';
import type { PlanNode } from './plan-input.js';
import type { Rows } from './rows.js';
import { keyOfBase64, lackOfRoom, objectionTo } from './split-rules.js';

export interface ControllerPorts {
  readonly atlas: Atlas;
  readonly rows: Rows;
  /** The id of the meta group, which all nodes belong to and which stores the system keys. */
  readonly first: number;
  /** Returns the configuration of the meta group. */
  readonly conf: () => GroupConf;
  /** A split is rejected if it would give a node more shards than this. */
  readonly shardsOfNodeMax: number;
  /** Returns whether the key space has ever been split. */
  readonly isSharded: () => boolean;
  /** Returns whether this node leads the meta group and has all entries that earlier leaders committed. */
  readonly leads: () => boolean;
  readonly nodes: () => readonly PlanNode[];
  /** Sends a placement command to the leader of the group that it names. */
  readonly order: (word: ControlMessage) => void;
  /** Requests a call to `tick` soon. */
  readonly wake: () => void;
  readonly logger: Pick<Logger, 'info' | 'warn'>;
}

const REPLICAS_DEFAULT = 3;
const LOOK_MS = 200;
const AGAIN_MS = 1_000;
const WISHES_MAX = 256;

interface Wish {
  readonly request: PlacementRequest;
  readonly isWanted: () => boolean;
  readonly done: (outcome: EraftError | Configuration) => void;
  /** For a split, the group id that was allocated for the child. Zero until then. */
  id: number;
}

/**
 * Decides which nodes hold and lead each shard. It runs on the meta group's leader.
 *
 * SAFETY: a controller can be replaced at any moment.
 * Claim:   any operation that a controller starts is either completed by the next controller or has no effect.
 * Why:     the controller keeps no essential state in memory. The desired state is in system keys, shard leaders report
 *          the actual state, and the controller repeatedly sends commands for the difference. A command to move a shard
 *          names the configuration that it was planned for, so a delayed one from an earlier controller is rejected.
 *          Group ids are never allocated twice.
 * Tested:  test/kv/placement.test.ts
 */
export class Controller {
  readonly #o: ControllerPorts;
  readonly #history: History;
  readonly #choices: Choices;
  readonly #moves: Moves;
  #wishes: Wish[] = [];
  #state: 'idle' | 'loading' | 'ready' = 'idle';
  #busy = false;
  #lookedAt = Number.NEGATIVE_INFINITY;
  /** The shard map version at the last reconciliation, or -1 if a request has arrived since. */
  #seen = -1;
  /** The inputs and time of the last plan, and whether it needed no commands. */
  #planned = { state: '', at: Number.NEGATIVE_INFINITY, isSo: false };

  constructor(ports: ControllerPorts) {
    this.#o = ports;
    this.#history = new History(ports.rows, ports.logger);
    this.#choices = new Choices(ports.rows);
    this.#moves = new Moves(this.#choices);
  }

  /**
   * The number of replicas for unpinned shards. If the first split was automatic, the default is at least the number of
   * voters, so that the split does not reduce redundancy.
   */
  get replicas(): number {
    const isByHand = this.#o.atlas.find(FIRST_SHARD)?.origin?.by === 'hand';
    return (
      this.#choices.replicas ?? Math.max(REPLICAS_DEFAULT, isByHand ? 0 : confStateOf(this.#o.conf()).voters.length)
    );
  }

  /** The current shard layout, as known to this node. */
  get now(): Configuration {
    const { shards } = this.#o.atlas;
    const infos = shards.map((facts, i) => this.#infoOf(facts, shards[i + 1]?.start ?? ''));
    return { number: this.#history.number, shards: infos };
  }

  /**
   * Queues a request. `done` is called once the request has taken effect or has failed.
   *
   * @param isCallerWaiting - Returns false if the caller has gone, in which case the request is dropped.
   */
  ask(request: PlacementRequest, isWanted: () => boolean, done: Wish['done']): void {
    if (this.#wishes.length >= WISHES_MAX) {
      done(new EraftError('ERAFT_OVERLOADED', `too many pending shard requests (limit ${WISHES_MAX}). Retry later`));
      return;
    }
    this.#wishes.push({ request, isWanted, done, id: 0 });
    this.#seen = -1;
    this.#o.wake();
  }

  /** Fails the earlier requests for `shard` that conflict with `newer`, because they would undo it. */
  #overtake(by: Wish, shard: number): void {
    const isOvertaken = ({ request }: Wish): boolean =>
      'shard' in request && request.shard === shard && undoes(by.request, request);
    const overtaken = this.#wishes.slice(0, this.#wishes.indexOf(by)).filter(isOvertaken);
    this.#wishes = this.#wishes.filter((wish) => !overtaken.includes(wish));
    const why = `superseded by a later request for the nodes or leader of shard ${shard}`;
    for (const { done } of overtaken) done(new EraftError('ERAFT_BAD_REQUEST', why));
  }

  /** Whether any request is pending. If so, `tick` should be called in every turn. */
  get isAsked(): boolean {
    return this.#wishes.length > 0;
  }

  /** Fails all pending requests. Called when another node becomes the leader, so that callers retry there. */
  failAll(error: () => EraftError): void {
    for (const { done } of this.#wishes.splice(0)) done(error());
  }

  /**
   * Returns whether a shard has a voter or learner on `node`, or true if that is unknown. Returns false before the
   * first split, because the only shard then follows the node membership.
   */
  isUsed(node: number): boolean {
    if (!this.#o.leads()) return true; // Only the leader can be sure.
    if (!this.#isSharded) return false;
    if (this.#state !== 'ready' || !this.#o.atlas.isWhole) return true;
    return this.#o.atlas.shards.some(({ nodes, learners }) => nodes.includes(node) || learners.includes(node));
  }

  /** Reconciles periodically, and immediately if a request is new or is pending while the shard map changes. */
  tick(now: number): void {
    if (!this.#o.leads()) {
      this.#state = 'idle';
      this.#moves.forgetAll();
      return;
    }
    const { version } = this.#o.atlas;
    const isNews = this.isAsked && version !== this.#seen;
    if (this.#busy || (!isNews && now - this.#lookedAt < LOOK_MS)) return;
    this.#lookedAt = now;
    this.#seen = version;
    this.#busy = true;
    this.#look(now)
      .catch((error: unknown) => this.#o.logger.warn('shard placement failed and will be retried', { error }))
      .finally(() => {
        this.#busy = false;
        if (this.isAsked) this.#o.wake();
      });
  }

  get #isSharded(): boolean {
    return this.#o.isSharded();
  }

  async #look(now: number): Promise<void> {
    if (this.#isSharded && (this.#state !== 'ready' || this.#choices.isInDoubt)) await this.#load();
    if (this.#isSharded && !this.#o.atlas.isWhole) return;
    for (const wish of [...this.#wishes]) await this.#grant(wish);
    if (!this.#isSharded || !this.#o.atlas.isWhole) return;
    await this.#endChoices();
    if (now - this.#planned.at < LOOK_MS) return;
    // Replan when an input has changed. Also replan periodically until converged, because commands can be lost.
    const state = JSON.stringify([this.#o.atlas.version, this.#choices, this.replicas, this.#o.nodes()]);
    if (state === this.#planned.state && (this.#planned.isSo || now - this.#planned.at < AGAIN_MS)) return;
    this.#planned = { state, at: now, isSo: false };
    const isSo = this.#place(now);
    await this.#history.keep(this.now.shards);
    this.#planned = { state, at: now, isSo };
  }

  async #load(): Promise<void> {
    this.#state = 'loading';
    await this.#history.load();
    this.#remember();
    await this.#choices.load();
    this.#state = 'ready';
  }

  /**
   * Seeds the shard map from the last recorded layout. This covers shards that have sent no descriptor since this node
   * started, for example because all their nodes are down.
   */
  #remember(): void {
    for (const { shard: group, start, end, nodes, learners, origin } of this.#history.shards) {
      const unknown = { term: 0, index: 0, confIndex: 0, leader: 0, hasSteppedDown: false, bytes: 0, system: false };
      this.#o.atlas.learn({
        group,
        start: keyOfBase64(start),
        end: keyOfBase64(end),
        nodes,
        learners,
        origin,
        ...unknown,
      });
    }
  }

  async #grant(wish: Wish): Promise<void> {
    const { isWanted, done } = wish;
    if (!this.#wishes.includes(wish)) return;
    let outcome: EraftError | Configuration | null = null;
    try {
      if (isWanted()) outcome = await this.#outcomeOf(wish);
      else this.#wishes = this.#wishes.filter((other) => other !== wish);
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      outcome = error;
    }
    if (outcome === null || !this.#wishes.includes(wish)) return; // The request may have been failed during the await.
    this.#wishes = this.#wishes.filter((other) => other !== wish);
    done(outcome);
  }

  /**
   * Returns the response once the request has taken effect, and null while it is still in progress.
   *
   * @throws {@link EraftError} if the request cannot succeed.
   */
  async #outcomeOf(wish: Wish): Promise<Configuration | null> {
    const { request } = wish;
    if (request.type !== 'shards' || request.at === undefined) {
      if (!(await this.#isGranted(wish))) return null;
      // Record the layout first, so that the response carries its number.
      if (request.type !== 'shards' && this.#isSharded) await this.#history.keep(this.now.shards);
      return this.now;
    }
    const found = this.#isSharded ? await this.#history.read(request.at) : null;
    if (found !== null) return found;
    throw new EraftError('ERAFT_BAD_REQUEST', `configuration ${request.at} does not exist or is no longer retained`);
  }

  /** Performs the next step of a request. Returns true once the request has taken effect. */
  async #isGranted(wish: Wish): Promise<boolean> {
    const { request } = wish;
    if (request.type === 'shards') return true;
    if (request.type === 'split') return await this.#split(wish, keyOfBase64(request.key));
    if (this.#choices.isInDoubt) return false;
    if (request.type === 'outgrown') return await this.#relieve(wish, request);
    if (request.type === 'replicas') {
      this.#demandShards();
      await this.#choices.setReplicas(request.count);
      return true;
    }
    const shard = this.#o.atlas.shards.find(({ group }) => group === request.shard);
    if (shard === undefined) throw new EraftError('ERAFT_BAD_REQUEST', `shard ${request.shard} does not exist`);
    if (request.type !== 'release') this.#demandPossible(request, shard);
    this.#overtake(wish, request.shard);
    if (request.type === 'move') return await this.#move(shard, request.nodes);
    if (request.type === 'lead') return await this.#lead(shard, request.node);
    await this.#choices.release(request.shard);
    if (shard.learners.length > 0) this.#moves.forget(request.shard); // Abort the move, whose target node may be dead.
    return true;
  }

  /**
   * Removes pins that name a removed node, and leader preferences for a node that no longer has a replica of the shard.
   */
  async #endChoices(): Promise<void> {
    const members = new Set(this.#o.nodes().map(({ id }) => id));
    await this.#choices.pins.end((_, nodes) => !nodes.every((id) => members.has(id)));
    await this.#choices.leaders.end((group, node) => !this.#o.atlas.holdersOf(group).includes(node));
  }

  /** @throws {@link EraftError} if the request names an unknown node, or a leader that has no replica of the shard. */
  #demandPossible(request: PlacementRequest & { readonly type: 'move' | 'lead' }, { group, nodes }: ShardDescriptor): void {
    const named = request.type === 'move' ? request.nodes : [request.node];
    const unknown = named.filter((id) => !this.#o.nodes().some((node) => node.id === id));
    if (unknown.length > 0) throw new EraftError('ERAFT_BAD_REQUEST', `unknown node ${unknown.join(', ')}`);
    this.#demandShards();
    if (request.type === 'move' || nodes.includes(request.node)) return;
    const why = `its replicas are on nodes ${nodes.join(', ')}. Move the shard to that node first`;
    throw new EraftError('ERAFT_BAD_REQUEST', `node ${request.node} cannot lead shard ${group}: ${why}`);
  }

  /** @throws {@link EraftError} if the key space has never been split. */
  #demandShards(): void {
    if (this.#isSharded) return;
    const advice = 'Its replicas are on the voting nodes; use eraft node voters or eraft node lead instead';
    throw new EraftError('ERAFT_BAD_REQUEST', `the store has only one shard, because it has never been split. ${advice}`);
  }

  /**
   * Advances a shard's request for an automatic split, and returns true once it is complete. A request without a key
   * only checks that a split would be allowed.
   *
   * @throws {@link EraftError} if the shard must not be split automatically.
   */
  async #relieve(wish: Wish, request: AutoSplitRequest): Promise<boolean> {
    const { atlas, conf, nodes, shardsOfNodeMax } = this.#o;
    const key = keyOfBase64(request.key);
    const shard = atlas.shardOf(key || keyOfBase64(request.start));
    if (shard === undefined) return false;
    if (key !== '' && shard.start === key) return true;
    // Process automatic splits one at a time, so that each is checked against the result of the previous ones.
    if (this.#wishes.find((other) => other.request.type === 'outgrown') !== wish) return false;
    const { shards } = atlas;
    const limits = effectiveSplitLimits(conf().splitLimits);
    const now = {
      shards,
      limits,
      members: confStateOf(conf()),
      nodes: nodes(),
      replicas: this.replicas,
      choices: this.#choices,
    };
    const why = objectionTo(request, shard, now) || lackOfRoom(shard, shards, shardsOfNodeMax);
    if (why !== '') throw new EraftError('ERAFT_BAD_REQUEST', why);
    return key === '' || (await this.#split(wish, key, request));
  }

  /**
   * Sends the next command that is needed to split at `key`. Returns true once a shard starts at `key` and has a
   * leader. The first split of a cluster starts by moving all user keys out of the meta group.
   */
  async #split(wish: Wish, key: string, cause?: AutoSplitRequest): Promise<boolean> {
    const { atlas, first, order, rows, shardsOfNodeMax } = this.#o;
    const why = (from: number) =>
      cause && { end: keyOfBase64(cause.end), origin: { from, by: cause.by, limit: cause.limit } };
    if (!this.#isSharded) {
      order({ type: 'split', group: first, id: FIRST_SHARD, key: '', ...why(first) });
      return false;
    }
    const shard = atlas.shardOf(key);
    if (shard === undefined || shard.start === key) return shard !== undefined && shard.leader !== 0;
    const lack = lackOfRoom(shard, atlas.shards, shardsOfNodeMax);
    if (lack !== '') throw new EraftError('ERAFT_BAD_REQUEST', `cannot split the shard: ${lack}`);
    if (wish.id === 0) wish.id = FIRST_SHARD + (await rows.next('groups'));
    order({ type: 'split', group: shard.group, id: wish.id, key, ...why(shard.group) });
    return false;
  }

  async #move({ group, nodes, learners, leader }: ShardDescriptor, to: readonly number[]): Promise<boolean> {
    const wanted = [...new Set(to)].sort((a, b) => a - b);
    if (await this.#choices.pins.set(group, wanted)) this.#moves.forget(group);
    return learners.length === 0 && areSameNodes(nodes, wanted) && (leader === 0 || nodes.includes(leader));
  }

  async #lead({ group, leader }: ShardDescriptor, node: number): Promise<boolean> {
    await this.#choices.leaders.set(group, node);
    return leader === node;
  }

  /** Sends the commands that move the actual placement toward the plan. Returns true if none were needed. */
  #place(at: number): boolean {
    const orders = this.#moves.next(this.#o.nodes(), this.#o.atlas.shards, this.replicas, at);
    for (const word of orders) this.#o.order(word);
    return orders.length === 0;
  }

  #infoOf({ group, start, nodes, learners, leader, bytes, origin }: ShardDescriptor, end: string): ShardInfo {
    const wanted = this.#choices.pins.get(group);
    return {
      shard: group,
      start: Buffer.from(start, 'latin1').toString('base64'),
      end: Buffer.from(end, 'latin1').toString('base64'),
      ...{ nodes, learners, leader, bytes, origin, pinned: wanted !== undefined },
      wanted: wanted ?? [],
      wantedLeader: this.#choices.leaders.get(group),
    };
  }
}

/** Returns whether `later` conflicts with `earlier`. Both requests must concern the same shard. */
function undoes(later: PlacementRequest, earlier: PlacementRequest): boolean {
  if (later.type === 'release') return earlier.type !== 'release';
  if (later.type === 'move') return earlier.type === 'move' && !areSameNodes(earlier.nodes, later.nodes);
  return later.type === 'lead' && earlier.type === 'lead' && earlier.node !== later.node;
}
