import { EraftError } from '../../base/errors.js';
import { encodeLeader } from '../../proto/connection-frames.js';
import { META_GROUP } from '../../proto/frame.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { Requester } from '../requester.js';

/** Tells a client which node leads a group, so that it can connect to that node directly. */
export interface LeaderHint {
  /** The leader's node id. */
  readonly id: ReplicaId;
  /** The address at which the leader serves clients, if it is known. */
  readonly address: string | undefined;
  /**
   * True if the local node has been removed from the cluster. The hint then redirects clients to any remaining member,
   * which may not be the leader.
   */
  readonly removed?: boolean;
}

export function encodeLeaderHint(hint: LeaderHint | undefined, endpoints: string, group: number): Uint8Array {
  return encodeLeader({ target: hint, endpoints, removed: hint?.removed }, group);
}

export type LeaderListener = (leader: LeaderHint | undefined, endpoints: string) => void;

/**
 * Holds the current leader hint of one Raft group. Sends it to clients, and reports changes to listeners in this
 * process.
 */
export class LeaderHints {
  readonly #nodeId: ReplicaId;
  readonly #group: number;
  readonly #listeners = new Set<LeaderListener>();
  #notified = new WeakSet<Requester>(); // the request senders, such as client connections, that have the current hint
  #hint: LeaderHint | undefined;
  #endpoints = '';

  constructor(nodeId: ReplicaId, group: number) {
    this.#nodeId = nodeId;
    this.#group = group;
  }

  get leader(): LeaderHint | undefined {
    return this.#hint;
  }

  /** The addresses at which the group's members serve clients, as a comma-separated list of `host:port`. */
  get endpoints(): string {
    return this.#endpoints;
  }

  subscribe(listener: LeaderListener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Updates the hint and the endpoints, and notifies the listeners. Returns whether there is a new leader. */
  update(leader: LeaderHint | undefined, endpoints: string): boolean {
    const id = leader?.id;
    const previousId = this.#hint?.id;
    const isSame =
      id === previousId && leader?.address === this.#hint?.address && leader?.removed === this.#hint?.removed;
    if (isSame && endpoints === this.#endpoints) return false;
    // Keep the old object if it is equal, because listeners compare hints by identity.
    if (!isSame) this.#hint = leader;
    this.#endpoints = endpoints;
    this.#notified = new WeakSet();
    for (const listener of this.#listeners) listener(this.#hint, endpoints);
    return id !== previousId && id !== undefined;
  }

  /**
   * Sends the current hint to a requester that has not received it yet, so that the client can connect to the leader.
   */
  sendHintOnce(requester: Requester): void {
    if (this.#hint?.address === undefined || this.#notified.has(requester) || !requester.alive) return;
    this.#notified.add(requester);
    requester.reply(encodeLeaderHint(this.#hint, this.#endpoints, this.#group));
  }

  notLeaderError(): EraftError {
    return notLeaderError(this.#hint, this.#nodeId, this.#group);
  }
}

/** Returns an ERAFT_NOT_LEADER error. It includes the hint if the leader is known and is another node. */
export function notLeaderError(leader: LeaderHint | undefined, localId: ReplicaId, group: number): EraftError {
  const id = leader?.id;
  // Users see the leader of the meta group as the leader of the whole cluster.
  const shardSuffix = group === META_GROUP ? '' : ` of shard ${group}`;
  const message = id === undefined ? `there is no leader${shardSuffix}` : `node ${id} is the leader${shardSuffix}`;
  const isOtherNode = leader !== undefined && id !== localId;
  return new EraftError('ERAFT_NOT_LEADER', message, isOtherNode ? { leader } : {});
}
