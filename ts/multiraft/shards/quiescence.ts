// Idle groups quiesce, as in CockroachDB, so that a node can host many groups. The leader sends `quiesce`, and each
// follower agrees with `quiesced`.

import type { Clock } from '../../base/clock.js';
import { deleteKeys } from '../../base/objects.js';
import type { ControlMessage } from '../../proto/control-messages.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { Message } from '../../raft/messages.js';
import type { ControlMessageSender } from '../peers/control-messages.js';
import type { Replica } from '../replica.js';

/** How long a group must be idle before it quiesces. */
const IDLE_MS = 1_000;
/** How often the leader of a quiescent group repeats its `quiesce` request, to show that it still leads. */
const RECONFIRM_INTERVAL_MS = 60_000;
/** A node counts as silent after an election timeout, so one late keep-alive must not be enough. */
const KEEP_ALIVES_PER_ELECTION_TIMEOUT = 4;

export interface QuiescenceOptions {
  readonly controlMessages: ControlMessageSender;
  readonly clock: Clock;
  readonly electionTimeoutMs: number;
  readonly isConnected: (node: number) => boolean;
}

export type QuiesceMessage = ControlMessage & { type: 'quiesce' | 'quiesced' | 'unquiesce' };

/**
 * The message types that unquiesce a follower. Unlike a heartbeat, they mean that the log or the leader is changing.
 */
const UNQUIESCING_MESSAGES: ReadonlySet<Message['type']> = new Set([
  'append',
  'snapshot',
  'preVote',
  'vote',
  'timeoutNow',
]);

interface IdlePeriod {
  readonly since: number;
  /** The last log index when the idle period began. */
  readonly index: number;
}

interface QuiesceRequest {
  readonly index: number;
  readonly term: number;
  /** The nodes that have not agreed yet. */
  readonly pendingNodes: Set<number>;
}

// SAFETY: quiescent groups do not tick.
// Claim:   a group whose leader fails elects a new one as fast as if it had ticked. Quiescence affects only timing,
//          never Raft's safety.
// Why:     a leader asks to quiesce only if its group is idle, and its whole log is replicated and committed on all
//          reachable members. Once they agree, all of them stop ticking. A follower then considers its leader alive as
//          long as any traffic arrives from the leader's node, which sends keep-alives. The group unquiesces on a Raft
//          message, on a request to its leader, or when a member's node disconnects or reconnects. Skipped ticks look
//          like a process pause to Raft, and votes, quorums and terms are unchanged.
// Assumes: a connection ends with its process, so a restarted node is not mistaken for the former leader. One case is
//          slower: if a leader steps down while its node stays connected, and does not campaign, its followers notice
//          only when its periodic `quiesce` request (`RECONFIRM_INTERVAL_MS`) fails to arrive.
// Tested:  test/unit/kv/quiescence.test.ts
/** Decides which replicas are active and tick, and which are quiescent. */
export class Quiescence {
  readonly activeReplicas = new Set<Replica>();
  readonly #options: QuiescenceOptions;
  readonly #idlePeriods = new Map<Replica, IdlePeriod>();
  readonly #quiesceRequests = new Map<Replica, QuiesceRequest>();
  /** For each quiescent replica, the time at which it last agreed to quiesce, oldest first. */
  readonly #quiescentSince = new Map<Replica, number>();
  /**
   * For each peer, the quiescent replicas that depend on it: followers whose leader is on that peer, and leaders with a
   * follower on it.
   */
  readonly #quiescentByPeer = new Map<number, Set<Replica>>();
  /** For each peer, the time at which traffic last arrived from it. */
  readonly #lastSeenAt = new Map<number, number>();
  #lastLivenessCheckAt = 0;

  constructor(options: QuiescenceOptions) {
    this.#options = options;
  }

  get quiescentCount(): number {
    return this.#quiescentSince.size;
  }

  /**
   * Unquiesces a replica if the message needs work. Heartbeats and their replies do not, because they may have been in
   * flight when the group quiesced.
   */
  onMessage(replica: Replica, { type }: Message): void {
    const { groupId: group } = replica;
    const needsWork = replica.role === 'leader' ? type !== 'heartbeatReply' : UNQUIESCING_MESSAGES.has(type);
    if (!needsWork || !this.#quiescentSince.has(replica)) return;
    this.unquiesce(replica);
    // A pre-vote means that another replica is about to campaign. Wake the leader too: the pre-vote may not reach it,
    // and it would then be deposed without noticing.
    if (type === 'preVote' && replica.role === 'follower' && replica.leader !== 0)
      this.#options.controlMessages.send(nodeOf(replica.leader), { type: 'unquiesce', group });
  }

  /**
   * Called when a replica has something to do, such as a client request. Only a leader is unquiesced, because a
   * follower can do its work without ticking.
   */
  onWork(replica: Replica): void {
    if (this.#quiescentSince.has(replica) && replica.role === 'leader') this.unquiesce(replica);
  }

  /**
   * Called after the event loop has processed a replica. Unquiesces the replica if it now has no leader, has an
   * unhealthy disk, or is a leader that is no longer idle.
   */
  afterTurn(replica: Replica): void {
    const { role, leader } = replica;
    const hasNewWork = role === 'leader' && this.#quiescentSince.has(replica) && !replica.canQuiesce;
    if (leader === 0 || replica.isDiskUnhealthy || !replica.damage.isIntact || hasNewWork) this.unquiesce(replica);
  }

  unquiesce(replica: Replica): void {
    this.#idlePeriods.delete(replica);
    this.#quiesceRequests.delete(replica);
    if (this.#quiescentSince.delete(replica))
      for (const replicas of this.#quiescentByPeer.values()) replicas.delete(replica);
    this.activeReplicas.add(replica);
  }

  remove(replica: Replica): void {
    this.unquiesce(replica);
    this.activeReplicas.delete(replica);
  }

  forgetNodes(isRemoved: (id: number) => boolean): void {
    deleteKeys(isRemoved, this.#quiescentByPeer, this.#lastSeenAt);
  }

  /** Records that traffic has arrived from `node`. */
  markAlive(node: number): void {
    this.#lastSeenAt.set(node, this.#options.clock.now());
  }

  /** Unquiesces the replicas whose leader or follower is on a node that has connected or disconnected. */
  onConnectionChange(node: number): void {
    this.markAlive(node);
    for (const replica of [...(this.#quiescentByPeer.get(node) ?? [])]) this.unquiesce(replica);
  }

  /**
   * Quiesces idle groups, sends keep-alives and checks the liveness of leaders. Runs before the replicas tick.
   * @param nextDelayMs - How much later than usual the next tick may come. A check that is due by then runs now.
   * @param mayQuiesce - Returns false for the meta group, which always stays active.
   */
  tick(now: number, nextDelayMs: number, mayQuiesce: (replica: Replica) => boolean): void {
    for (const replica of this.activeReplicas) {
      const { lastIndex: index } = replica;
      const idle = this.#idlePeriods.get(replica);
      if (!mayQuiesce(replica) || !replica.canQuiesce) this.#idlePeriods.delete(replica);
      else if (idle?.index !== index) this.#idlePeriods.set(replica, { since: now, index });
      else if (now - idle.since >= IDLE_MS) this.#requestQuiesce(replica, now);
    }
    const checkIntervalMs = this.#options.electionTimeoutMs / KEEP_ALIVES_PER_ELECTION_TIMEOUT;
    if (now + nextDelayMs - this.#lastLivenessCheckAt < checkIntervalMs) return;
    this.#lastLivenessCheckAt = now;
    this.#checkLiveness(now);
    this.#reconfirmLeaders(now);
  }

  /** Sends keep-alives, and wakes the followers whose leader's node is silent. */
  #checkLiveness(now: number): void {
    for (const [node, replicas] of this.#quiescentByPeer) {
      if (replicas.size > 0 && this.#options.isConnected(node)) this.#options.controlMessages.sendKeepAlive(node);
      if (now - (this.#lastSeenAt.get(node) ?? now) <= this.#options.electionTimeoutMs) continue;
      for (const replica of [...replicas]) if (replica.role !== 'leader') this.unquiesce(replica);
    }
  }

  /**
   * Once `RECONFIRM_INTERVAL_MS` has passed, a leader repeats its `quiesce` request, and unquiesces if the replies take
   * longer than an election timeout. A follower unquiesces if no request arrives for twice that interval.
   */
  #reconfirmLeaders(now: number): void {
    for (const [replica, since] of this.#quiescentSince) {
      const overdueMs = now - since - RECONFIRM_INTERVAL_MS;
      if (overdueMs <= 0) break;
      const isLeader = replica.role === 'leader';
      if (isLeader && !this.#quiesceRequests.has(replica)) this.#requestQuiesce(replica, now);
      else if (overdueMs > (isLeader ? this.#options.electionTimeoutMs : RECONFIRM_INTERVAL_MS))
        this.unquiesce(replica);
    }
  }

  onControlMessage(from: number, message: QuiesceMessage, replica: Replica): void {
    if (message.type === 'unquiesce') {
      this.onWork(replica);
      return;
    }
    const { groupId: group } = replica;
    const { term, index } = message;
    if (message.type === 'quiesce') {
      if (nodeOf(replica.leader) !== from || replica.term !== term || replica.commitIndex !== index) return;
      // Agree only if the whole log is durable and applied, and no work is pending.
      if (!replica.isSettled) {
        replica.applyNow(); // apply the backlog, so that this follower can agree to the leader's next request
        return;
      }
      this.#quiesce(replica);
      this.#options.controlMessages.send(from, { type: 'quiesced', group, term, index });
      return;
    }
    const request = this.#quiesceRequests.get(replica);
    if (request === undefined || request.term !== term || request.index !== index) return;
    request.pendingNodes.delete(from);
    // A read, a write or a transfer may have started since the request. It needs ticks, which repeat lost messages.
    if (request.pendingNodes.size === 0 && replica.canQuiesce && replica.lastIndex === index) this.#quiesce(replica);
  }

  #requestQuiesce(replica: Replica, now: number): void {
    const { groupId: group, conf, term, lastIndex: index } = replica;
    // Restart the idle period, so that `tick` asks again if a follower does not reply.
    this.#idlePeriods.set(replica, { since: now, index });
    const peers = [...conf.members.keys()].filter((id) => id !== replica.replicaId).map(nodeOf);
    const pendingNodes = new Set(peers.filter((peer) => this.#options.isConnected(peer)));
    const isReachable = (id: number): boolean => id === replica.replicaId || pendingNodes.has(nodeOf(id));
    // Without a reachable quorum, stay active so that check-quorum makes the leader step down.
    if (replica.latestConf.voteResult(isReachable) !== 'won') return;
    this.#quiesceRequests.set(replica, { index, term, pendingNodes });
    for (const peer of pendingNodes) this.#options.controlMessages.send(peer, { type: 'quiesce', group, term, index });
    if (pendingNodes.size === 0) this.#quiesce(replica);
  }

  /** Makes a replica quiescent. It may already be, so `unquiesce` is called first to clear its bookkeeping. */
  #quiesce(replica: Replica): void {
    this.unquiesce(replica);
    this.activeReplicas.delete(replica);
    this.#quiescentSince.set(replica, this.#options.clock.now());
    const { conf } = replica;
    for (const id of replica.role === 'leader' ? conf.members.keys() : [replica.leader]) {
      if (id === replica.replicaId) continue;
      const replicas = this.#quiescentByPeer.get(nodeOf(id));
      if (replicas === undefined) this.#quiescentByPeer.set(nodeOf(id), new Set([replica]));
      else replicas.add(replica);
    }
  }
}
