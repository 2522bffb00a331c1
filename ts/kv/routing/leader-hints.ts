import { EraftError, type NodeAddress } from '../../base/errors.js';
import { encodeLeader, type LeaderNotice } from '../../proto/connection-frames.js';
import { META_GROUP } from '../../proto/frame.js';
import type { NodeId } from '../../transport/address.js';
import type { Requester } from '../requester.js';

export type LeaderListener = (notice: LeaderNotice) => void;

/**
 * Holds the current leader hint of one Raft group. Sends it to clients, and reports changes to listeners in this
 * process.
 */
export class LeaderHints {
  readonly #nodeId: NodeId;
  readonly #group: number;
  readonly #listeners = new Set<LeaderListener>();
  #notified = new WeakSet<Requester>(); // the request senders, such as client connections, that have the current hint
  #notice: LeaderNotice = { target: undefined, endpoints: '' };

  constructor(nodeId: NodeId, group: number) {
    this.#nodeId = nodeId;
    this.#group = group;
  }

  /** What clients are told. A removed node knows no leader, and its target is any remaining member. */
  get notice(): LeaderNotice {
    return this.#notice;
  }

  get leader(): NodeAddress | undefined {
    return this.#notice.removed ? undefined : this.#notice.target;
  }

  subscribe(listener: LeaderListener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Updates the hint, and notifies the listeners. Returns true if another node has become the leader. */
  update({ target, endpoints, removed }: LeaderNotice): boolean {
    const previous = this.#notice;
    const previousLeader = this.leader;
    const isSameTarget = target?.id === previous.target?.id && target?.address === previous.target?.address;
    if (isSameTarget && endpoints === previous.endpoints && !removed === !previous.removed) return false;
    // Keep the old target if it is equal, because listeners compare leaders by identity.
    this.#notice = { target: isSameTarget ? previous.target : target, endpoints, removed };
    this.#notified = new WeakSet();
    for (const listener of this.#listeners) listener(this.#notice);
    return this.leader !== undefined && this.leader.id !== previousLeader?.id;
  }

  /**
   * Sends the current hint to a requester that has not received it yet, so that the client can connect to the leader.
   */
  sendHintOnce(requester: Requester): void {
    if (this.#notice.target?.address === undefined || this.#notified.has(requester) || !requester.alive) return;
    this.#notified.add(requester);
    requester.reply(encodeLeader(this.#notice, this.#group));
  }

  notLeaderError(): EraftError {
    return notLeaderError(this.#notice.target, this.#nodeId, this.#group);
  }
}

/** Returns an ERAFT_NOT_LEADER error. It includes the hint if the leader is known and is another node. */
export function notLeaderError(leader: NodeAddress | undefined, localId: NodeId, group: number): EraftError {
  const id = leader?.id;
  // Users see the leader of the meta group as the leader of the whole cluster.
  const shardSuffix = group === META_GROUP ? '' : ` of shard ${group}`;
  const message = id === undefined ? `there is no leader${shardSuffix}` : `node ${id} is the leader${shardSuffix}`;
  const isOtherNode = leader !== undefined && id !== localId;
  return new EraftError('ERAFT_NOT_LEADER', message, isOtherNode ? { leader } : {});
}
