import { EraftError } from '../../base/errors.js';
import { whyNotIn } from '../../base/feature-level.js';
import { type GroupConf, isRemoved, MEMBERS_MAX, type Member, ROLE } from '../../proto/group-conf.js';
import type { Change } from '../../proto/members.js';
import { countOf, nodeOf, replicaOn } from '../../proto/replica-ids.js';
import { chosenOf, type SplitLimits } from '../../proto/splitting.js';
import type { ReplicaId } from '../../raft/messages.js';
import { replicaAt } from '../shards/shard-members.js';

/** A membership change of a shard: move its replicas to exactly these nodes, or drop one replica. */
export type Placing =
  | { readonly what: 'place'; readonly nodes: readonly number[] }
  | { readonly what: 'drop'; readonly replica: ReplicaId };

/** A join request. `hostsShards` returns whether a node has any shard replica. */
type Joining = Extract<Change, { what: 'join' }> & { readonly isUsed: (node: number) => boolean };

type Wanted = Exclude<Change, { what: 'join' }> | Joining | Placing;

/** The leader's view of the members. */
export interface MemberView {
  /** Always true for the leader itself. */
  isConnected(id: ReplicaId): boolean;
  /** Returns whether the member has all or nearly all of the leader's log. */
  keepsUp(id: ReplicaId): boolean;
}

/**
 * Returns the next configuration on the way to `change`. Returns `conf` itself if it already satisfies the change, and
 * null if the change has to wait.
 *
 * @throws EraftError `ERAFT_BAD_REQUEST` if the change is invalid, `ERAFT_VERSION` if the joining node's version is
 *   incompatible, or `ERAFT_UNAVAILABLE` if the change is not possible now.
 */
export function changed(conf: GroupConf, change: Wanted, view: MemberView): GroupConf | null {
  switch (change.what) {
    case 'join':
      return joined(conf, change, view);
    case 'remove':
      return removed(conf, change.id, view);
    case 'replace':
      return replaced(conf, change.id, change.by, view);
    case 'voters':
      return conf.voters === change.count ? conf : { ...conf, voters: change.count };
    case 'limits':
      return limited(conf, change);
    case 'place':
      return placed(conf, change.nodes, view);
    case 'drop':
      return dropped(conf, change.replica);
  }
}

/** Receives the resulting configuration, or the error that prevented the change. */
type Done = (outcome: EraftError | GroupConf) => void;

const WISHES_MAX = 64;

interface Wish {
  readonly change: Wanted;
  readonly isWanted: () => boolean;
  readonly done: Done;
  /** If true, the change is only validated. */
  readonly isTrial: boolean;
  readonly isReady?: () => boolean;
}

/** The leader's queue of membership changes, which run one at a time. Also promotes learners that have caught up. */
export class Changes {
  #wishes: Wish[] = [];
  #due = false;
  /**
   * The last configuration found to have no learners. Cached because the check runs often, and for very many groups.
   */
  #grown: GroupConf | null = null;

  /**
   * Queues a change. Calls `done` when a committed, non-joint configuration satisfies it, or when it fails.
   *
   * @param isWanted - Returns false if the requester has gone. The change is then dropped, unless it has started.
   * @param isReady - Called just before the change would start. Returning false postpones it.
   */
  ask(change: Wanted, isWanted: () => boolean, done: Done, isReady = (): boolean => true): void {
    this.#add({ change, isWanted, done, isReady, isTrial: false });
  }

  /**
   * Validates a change without making it. Calls `done` with the error, or with the current configuration once a quorum
   * has been seen to be available. `done` must not call `request` synchronously.
   */
  judge(change: Wanted, isWanted: () => boolean, done: Done): void {
    this.#add({ change, isWanted, done, isTrial: true });
  }

  #add(wish: Wish): void {
    const { done } = wish;
    if (this.#wishes.length < WISHES_MAX) this.#wishes.push(wish);
    else done(new EraftError('ERAFT_OVERLOADED', `too many pending membership changes (the limit is ${WISHES_MAX})`));
  }

  get isEmpty(): boolean {
    return this.#wishes.length === 0;
  }

  /** Schedules a check for learners that have caught up. */
  tick(): void {
    this.#due = true;
  }

  /**
   * Returns the next configuration to propose, or null if there is none. `conf` must be committed, with no change in
   * progress.
   *
   * @param mayBegin - Returns false if a configuration has to wait. Later changes in the queue may then go first.
   */
  next(conf: GroupConf, view: MemberView, mayBegin: (wanted: GroupConf) => boolean): GroupConf | null {
    if (this.#wishes.length === 0 && !this.#due) return null;
    this.#due = false;
    let next: GroupConf | null = null;
    this.#wishes = this.#wishes.filter((wish) => {
      if (next !== null) return true;
      if (!wish.isWanted()) return false;
      const found = attempt(conf, wish, view, mayBegin);
      if (found !== null && found !== conf && mayBegin(found) && wish.isReady?.() !== false) next = found;
      return found !== conf;
    });
    if (next !== null) return next;
    if (conf === this.#grown) return null;
    const grown = promoted(conf, view);
    if (grown !== conf) return grown;
    if (having(conf, ROLE.learner).length === 0) this.#grown = conf;
    return null;
  }

  /** Completes the requests that the committed `conf` satisfies, so that a removed leader responds before it stops. */
  settle(conf: GroupConf, view: MemberView): void {
    const isPassing = [...conf.members.values()].some(({ role }) => (role & ROLE.outgoing) !== 0);
    if (isPassing) return;
    this.#wishes = this.#wishes.filter(({ change, done }) => {
      if (!isSettled(conf, change, view)) return true;
      done(conf);
      return false;
    });
  }

  /** Fails all pending changes. Called when this replica loses leadership. */
  failAll(error: () => EraftError): void {
    for (const { done } of this.#wishes.splice(0)) done(error());
  }
}

function isSettled(conf: GroupConf, change: Wanted, view: MemberView): boolean {
  try {
    return changed(conf, change, view) === conf;
  } catch (error) {
    if (!EraftError.is(error)) throw error;
    return false; // `next` reports this error when it tries the change
  }
}

/** Like `applyChange`, but calls `done` and returns `conf` itself if the request has finished, successfully or not. */
function attempt(
  conf: GroupConf,
  { change, done, isTrial }: Wish,
  view: MemberView,
  mayBegin: (wanted: GroupConf) => boolean,
): GroupConf | null {
  try {
    const wanted = changed(conf, change, view);
    if (isTrial && wanted !== null && wanted !== conf && !mayBegin(wanted)) return null;
    const found = isTrial ? conf : wanted;
    if (found === conf) done(conf);
    return found;
  } catch (error) {
    if (!EraftError.is(error)) throw error;
    done(error);
    return conf;
  }
}

/** Promotes caught-up learners if the group has too few voters. The resulting number of voters is always odd. */
export function promoted(conf: GroupConf, view: MemberView): GroupConf {
  const voters = having(conf, ROLE.voter).length;
  const ready = having(conf, ROLE.learner).filter((id) => view.keepsUp(id));
  const most = Math.min(conf.voters, voters + ready.length);
  const wanted = most % 2 === 1 ? most : most - 1;
  if (wanted <= voters) return conf;
  return withRoles(conf, new Map(ready.slice(0, wanted - voters).map((id) => [id, ROLE.voter])));
}

/**
 * Adds the new replicas as learners. Once all have caught up, a single change promotes them and removes the other
 * members.
 */
function placed(conf: GroupConf, nodes: readonly number[], view: MemberView): GroupConf | null {
  const wanted = new Map(nodes.map((node) => [node, replicaAt(conf, node)]));
  const missing = nodes.filter((node) => wanted.get(node) === 0);
  if (missing.length > 0) {
    const count = countOf(conf.nextId);
    const learners = missing.map(
      (node) => [replicaOn(node, count), { uid: null, role: ROLE.learner, address: '' }] as const,
    );
    return { ...conf, members: new Map([...conf.members, ...learners]), nextId: replicaOn(0, count + 1) };
  }
  const replicas = [...wanted.values()];
  if (replicas.length === conf.members.size && replicas.every((id) => conf.members.get(id)?.role === ROLE.voter))
    return conf;
  const ready = replicas.every((id) => conf.members.get(id)?.role === ROLE.voter || view.keepsUp(id));
  // Existing voters may be down, perhaps permanently. The new configuration needs a connected quorum to commit
  // anything.
  const there = replicas.filter((id) => view.isConnected(id)).length;
  if (!ready || 2 * there <= replicas.length) return null;
  const members = replicas.map((id) => [id, { uid: null, role: ROLE.voter, address: '' }] as const);
  return { ...conf, members: new Map(members), voters: replicas.length };
}

function limited(conf: GroupConf, chosen: Partial<SplitLimits>): GroupConf {
  const { size, load } = conf.splitLimits ?? {};
  const splitLimits = { ...conf.splitLimits, ...chosenOf(chosen) };
  return splitLimits.size === size && splitLimits.load === load ? conf : { ...conf, splitLimits };
}

function dropped(conf: GroupConf, replica: ReplicaId): GroupConf {
  if (!conf.members.has(replica)) return conf;
  const members = new Map(conf.members);
  members.delete(replica);
  if (having({ ...conf, members }, ROLE.voter).length > 0) return { ...conf, members };
  throw new EraftError('ERAFT_BAD_REQUEST', `cannot drop the replica on node ${nodeOf(replica)}: it is the only voter`);
}

function joined(conf: GroupConf, newcomer: Joining, view: MemberView): GroupConf {
  const { uid, address, again = false } = newcomer;
  const members = [...conf.members];
  if (members.some(([id, member]) => member.uid === uid && id === (newcomer.id ?? id))) return conf;
  if (again) throw new EraftError('ERAFT_REPLICA_UNKNOWN', 'this node is no longer a member of the cluster');
  const objection = whyNotIn(conf.level, newcomer);
  if (objection !== '') throw new EraftError('ERAFT_VERSION', objection);
  const unmet = members.find(([, member]) => member.uid === null);
  if (unmet !== undefined) {
    const why = `node ${unmet[0]} of the initial cluster has never run. Start it, or remove it (eraft node remove ${unmet[0]})`;
    throw new EraftError('ERAFT_UNAVAILABLE', `no node can join yet: ${why}`);
  }
  // A disconnected learner at the same address has lost its disk, or the disk is not mounted, so the joining node
  // replaces it. A learner that has shards is kept, because it may return with their only copies.
  const givesWay = (id: ReplicaId, member: Member): boolean =>
    member.address === address && member.role === ROLE.learner && !view.isConnected(id) && !newcomer.isUsed(id);
  const kept = members.filter(([id, member]) => !givesWay(id, member));
  if (kept.length >= MEMBERS_MAX)
    throw new EraftError('ERAFT_BAD_REQUEST', `the cluster already has the maximum of ${kept.length} members; remove one first`);
  const id = Math.max(conf.nextId, ...members.map(([member]) => member + 1));
  if (newcomer.id !== undefined && newcomer.id !== id) throw notNext(conf, newcomer.id, id);
  const member: Member = { uid, role: ROLE.learner, address };
  return { ...conf, members: new Map([...kept, [id, member]]), nextId: id + 1 };
}

/**
 * Returns the error for a joining node whose certificate does not name the next node id. If its id is too high, the
 * error is retryable, because the nodes with lower ids may be starting too.
 */
function notNext({ members }: GroupConf, named: ReplicaId, next: ReplicaId): EraftError {
  const why =
    named > next
      ? `node ${next} must join first`
      : members.has(named)
        ? 'that node is a member with a different data directory'
        : 'that node was removed';
  const message = `the certificate is for node ${named}, but ${why}. To join as the next node, run: eraft cert node ${next} HOST`;
  return new EraftError(named > next ? 'ERAFT_UNAVAILABLE' : 'ERAFT_TLS', message);
}

/** @throws EraftError `ERAFT_BAD_REQUEST` if `id` never was a member. */
function isGone(conf: GroupConf, id: ReplicaId): boolean {
  if (conf.members.has(id)) return false;
  if (isRemoved(conf, id)) return true;
  throw new EraftError(
    'ERAFT_BAD_REQUEST',
    `node ${id} has never been a member of this cluster; nothing was changed`,
  );
}

function removed(conf: GroupConf, id: ReplicaId, view: MemberView): GroupConf | null {
  if (isGone(conf, id)) return conf;
  const members = new Map(conf.members);
  members.delete(id);
  if (having({ ...conf, members }, ROLE.voter).length > 0) return promoted(changedOnce(conf, members), view);
  if (members.size === 0) {
    throw new EraftError('ERAFT_BAD_REQUEST', `cannot remove node ${id}: it is the only member`);
  }
  // The node is the only voter, and the others are learners. The first one that has caught up replaces it.
  const heir = [...members].find(([other]) => view.keepsUp(other));
  return heir === undefined ? null : changedOnce(conf, members.set(heir[0], { ...heir[1], role: ROLE.voter }));
}

function replaced(conf: GroupConf, id: ReplicaId, by: ReplicaId, view: MemberView): GroupConf | null {
  if (id === by) throw new EraftError('ERAFT_BAD_REQUEST', `node ${id} cannot replace itself`);
  const newcomer = conf.members.get(by);
  if (newcomer === undefined) {
    throw new EraftError('ERAFT_BAD_REQUEST', `node ${by} is not a member of this cluster; start it with --join first`);
  }
  if (isGone(conf, id)) return conf;
  const old = conf.members.get(id);
  const objection = view.isConnected(id) ? objectionTo(id, old?.role, by, newcomer.role, view) : '';
  if (objection !== '') throw new EraftError('ERAFT_BAD_REQUEST', `nothing was changed, because node ${objection}`);
  if (old?.role !== ROLE.voter || newcomer.role === ROLE.voter) return removed(conf, id, view);
  if (!view.keepsUp(by)) return null;
  const members = new Map(conf.members).set(by, { ...newcomer, role: ROLE.voter });
  members.delete(id);
  return changedOnce(conf, members);
}

/**
 * Detects likely mistakes, such as swapped arguments, in a request to replace the running node `id`. Returns the
 * explanation, or an empty string if the request is plausible.
 */
function objectionTo(id: ReplicaId, role = 0, by: ReplicaId, newRole: number, view: MemberView): string {
  const advice = `Name the node to remove first: eraft node replace ${by} ${id}`;
  if (role === ROLE.learner) return `${id} has joined but is not a voter yet. ${advice}`;
  if (newRole === ROLE.learner) return ''; // a disconnected learner may have only just joined
  if (!view.isConnected(by)) return `${id} is running and node ${by} is not. ${advice}`;
  return `${by} is already a voter. To remove node ${id}, run: eraft node remove ${id}`;
}

/**
 * Returns `conf` with the given members, and marks it as changed by setting `nextId`. After the first change, an
 * uninitialized node can only join under a new id, so every remaining member must have run at least once.
 */
function changedOnce(conf: GroupConf, members: ReadonlyMap<ReplicaId, Member>): GroupConf {
  const unmet = [...conf.members].filter(([, { uid }]) => uid === null).map(([id]) => id);
  const [first] = unmet.filter((id) => members.has(id));
  if (first !== undefined) {
    const others = `nodes ${unmet.join(' and ')} have never run, so none of them can be removed first`;
    const isCircle = unmet.some((id) => !members.has(id));
    const why = isCircle
      ? `${others}: start all but one of them, at least briefly, and then remove them`
      : `node ${first} has never run: start it, or remove it first`;
    throw new EraftError('ERAFT_UNAVAILABLE', why);
  }
  return { ...conf, members, nextId: Math.max(conf.nextId, ...[...conf.members.keys()].map((id) => id + 1)) };
}

function withRoles(conf: GroupConf, roles: ReadonlyMap<ReplicaId, number>): GroupConf {
  const members = [...conf.members].map(([id, m]) => [id, { ...m, role: roles.get(id) ?? m.role }] as const);
  return { ...conf, members: new Map(members) };
}

function having({ members }: GroupConf, role: number): ReplicaId[] {
  return [...members].filter(([, member]) => member.role === role).map(([id]) => id);
}
