import type { Logger } from '../../base/logger.js';
import { confStateOf } from '../../proto/group-conf.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { PeerTable } from '../peers/peer-table.js';
import type { Membership } from './membership.js';

/** Tells the operator about the membership. A warning is logged once, and shown in the status while it applies. */
export class MembershipWarnings {
  readonly #nodeId: ReplicaId;
  readonly #membership: Membership;
  readonly #peerTable: PeerTable;
  readonly #logger: Logger;
  /** Set if this node was removed, or if the cluster knows it by a different data directory. */
  #exclusionWarning: string | undefined;
  /** Set while this node cannot listen for connections from peers. */
  #listenWarning: string | undefined;
  #loggedMembers: string | undefined;
  #loggedLevel: number;

  constructor(membership: Membership, peerTable: PeerTable, logger: Logger) {
    this.#nodeId = membership.id;
    this.#peerTable = peerTable;
    this.#membership = membership;
    this.#loggedMembers = membership.description;
    this.#loggedLevel = membership.conf.level.number;
    this.#logger = logger;
  }

  /**
   * Returns the most important warning, or undefined if there is none.
   * @param duplicateNodeWarning - Set if another process runs with a copy of this data directory.
   * @param isRejectedByPeers - True if most peers refuse this node's connections because it is not a member.
   */
  mostImportant(duplicateNodeWarning: string | undefined, isRejectedByPeers: boolean): string | undefined {
    const localWarning = this.#exclusionWarning || this.#listenWarning || duplicateNodeWarning;
    return (
      localWarning ||
      (isRejectedByPeers ? this.rejectedByPeersWarning : undefined) ||
      wipedQuorumWarning(this.#membership, this.#peerTable)
    );
  }

  /** The warning for a node that was removed while it was disconnected, and learns so only from its peers' refusals. */
  get rejectedByPeersWarning(): string {
    return (
      `peers report that node ${this.#nodeId} is not a member of their cluster. If it was removed ` +
      '(check with eraft node list), stop it, and delete its data directory if eraft doctor finds all shards available'
    );
  }

  /** Logs any changes since the last call, and returns whether the members have changed. */
  logChanges(): boolean {
    const { id: node, description, conf } = this.#membership;
    const { number: levelNumber, since: sinceVersion } = conf.level;
    // A joint configuration has no description, and is not logged.
    const membersChanged = description !== undefined && description !== this.#loggedMembers;
    if (membersChanged) {
      this.#loggedMembers = description;
      const voters = confStateOf(conf).voters.toSorted((a, b) => a - b);
      this.#logger.info(`cluster members: ${description}`, { node, voters });
    }
    if (levelNumber > this.#loggedLevel) {
      const message = `feature level ${levelNumber} is now active; eraft versions before ${sinceVersion} are refused`;
      this.#logger.info(message, { node, featureLevel: levelNumber });
    }
    this.#loggedLevel = levelNumber;
    return membersChanged;
  }

  onRemoved(): void {
    this.#exclusionWarning =
      `node ${this.#nodeId} was removed from the cluster and no longer participates: stop it, and delete its data ` +
      'directory if eraft doctor finds all shards available. To add this machine again, start it with an empty data directory and --join';
    this.#logger.warn(this.#exclusionWarning, { event: 'removed' });
  }

  /** Called when the cluster knows this node by a different data directory. */
  onIdentityMismatch(reason: string): void {
    this.#exclusionWarning =
      `node ${this.#nodeId} does not participate: ${reason}. Its data directory was wiped or replaced; ` +
      'restore the original directory, or join as a new node (--join)';
    this.#logger.error(this.#exclusionWarning, {
      event: 'identity-mismatch',
      code: 'ERAFT_IDENTITY_MISMATCH',
      directoryId: this.#membership.directoryId,
    });
  }

  /**
   * @param problem - The reason why this node cannot listen for connections from peers, or undefined if it now
   *   listens.
   */
  onListenStatus(problem: string | undefined): void {
    this.#listenWarning = problem && `${problem}. Retrying every second; until then, peers cannot connect`;
    if (problem === undefined) this.#logger.info('now listening for peers', { node: this.#nodeId });
    else this.#logger.warn(problem, { node: this.#nodeId });
  }
}

/** Returns a warning if at least half of the voters have restarted with empty disks, or else undefined. */
function wipedQuorumWarning(membership: Membership, peerTable: PeerTable): string | undefined {
  const { voters } = confStateOf(membership.conf);
  // A refusal has a `subjectNode` only if that node's directory id is not the recorded one.
  const wiped = voters.filter((id) => peerTable.infoOf(id).error?.subjectNode === id);
  if (wiped.length * 2 < voters.length) return undefined;
  const reason = `node ${wiped.join(', ')} restarted without its data, so the nodes with data no longer form a quorum`;
  return `${reason}. Restore the lost data directories, or stop those nodes and recover from this one (eraft recover)`;
}
