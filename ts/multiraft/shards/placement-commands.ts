import { fromLatin1, toLatin1 } from '../../base/bytes.js';
import type { ShardMapView } from '../../placement/shard-map-cache.js';
import type { ControlMessage } from '../../proto/control-messages.js';
import { META_GROUP } from '../../proto/frame.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { KvStateMachine } from '../../storage/index.js';
import type { Network } from '../../transport/network.js';
import type { PlacementChange } from '../membership/changes.js';
import type { Replica } from '../replica.js';
import { replicaOnNode } from './shard-members.js';

interface PlacementCommandOptions {
  readonly find: (groupId: number) => Replica | undefined;
  readonly shardMap: ShardMapView;
  readonly stateMachine: KvStateMachine;
  readonly network: Pick<Network, 'connected'>;
}

/**
 * Executes placement commands on a shard's leader: split the shard, transfer its leadership, move its replicas, or
 * remove a member that its node refuses to create. The sending node repeats each command until it has taken effect.
 */
export class PlacementCommandHandler {
  readonly #options: PlacementCommandOptions;
  /** The newest change per key. The key is `group` for moving replicas, and `group/replica` for removing one. */
  readonly #latestRequests = new Map<string, PlacementChange>();

  constructor(options: PlacementCommandOptions) {
    this.#options = options;
  }

  /** Returns false if the command was based on outdated information about the shard, such as its leader. */
  handle(command: ControlMessage): boolean {
    const replica = this.#options.find(command.group);
    if (replica?.role !== 'leader') return false;
    let isUpToDate = true;
    if (command.type === 'split') isUpToDate = this.#split(replica, command);
    else if (command.type === 'transferLeadership') isUpToDate = this.#transferLeadership(replica, command.node);
    else if (command.type === 'place') isUpToDate = this.#moveReplicas(replica, command);
    else if (command.type === 'replicaLost') this.#removeLostReplica(replica, command.replica);
    // Have the event loop process the replica, so that the command takes effect.
    replica.schedule();
    return isUpToDate;
  }

  /** Returns false if the child exists already, or if the shard has split since the command was planned. */
  #split(replica: Replica, command: ControlMessage & { type: 'split' }): boolean {
    if (this.#options.shardMap.find(command.id) !== undefined || !this.#hasExpectedEnd(command)) return false;
    replica.split(fromLatin1(command.key), command.id, command.origin, command.firstSplitKey);
    return true;
  }

  /** Returns false if the shard has no replica on the node, which may have left since the command was planned. */
  #transferLeadership(replica: Replica, node: number): boolean {
    const transferee = replicaOnNode(replica.conf, node);
    if (transferee === 0) return false;
    // A follower that is recovering from a snapshot would start over under another leader. So would a running rebuild
    // that trusts this node, after the other leader has handed the leadership back.
    const isTrusted = [...replica.conf.members].some(
      ([member, { rebuild }]) =>
        rebuild?.from === nodeOf(replica.replicaId) && this.#options.network.connected(nodeOf(member)),
    );
    if (!replica.hasRecoveringFollower && !isTrusted) replica.transferLeadership(transferee);
    return true;
  }

  /**
   * Takes the next step in moving the shard's replicas to `nodes`: adds learners, or promotes them. Returns false if
   * the command was planned for another Raft configuration than the current one (`confIndex` is its log index). A
   * delayed command therefore cannot undo a later change, or complete a move of which its sender has not seen the
   * beginning.
   */
  #moveReplicas(replica: Replica, { nodes, confIndex }: ControlMessage & { type: 'place' }): boolean {
    if (replica.groupId === META_GROUP || replica.confIndex !== confIndex) return false;
    const isCurrent = (): boolean => replica.confIndex === confIndex;
    this.#requestLatest(replica, { type: 'place', nodes }, `${replica.groupId}`, isCurrent);
    return true;
  }

  /**
   * Returns whether the shard still ends at the key that the command expects, if it names one. A different end means
   * that the shard has split since the command's split key was chosen.
   */
  #hasExpectedEnd({ group: groupId, end }: ControlMessage & { type: 'split' }): boolean {
    const { stateMachine } = this.#options;
    return end === undefined || end === toLatin1(stateMachine.keyRange(groupId)?.end ?? new Uint8Array(0));
  }

  #removeLostReplica(replica: Replica, replicaId: ReplicaId): void {
    if (replica.groupId === META_GROUP || !replica.conf.members.has(replicaId)) return;
    this.#requestLatest(replica, { type: 'drop', replica: replicaId }, `${replica.groupId}/${replicaId}`);
  }

  /** Requests a membership change. An earlier one with the same `key` is dropped, unless it has started. */
  #requestLatest({ changes }: Replica, change: PlacementChange, key: string, isCurrent = () => true): void {
    this.#latestRequests.set(key, change);
    const isLatest = (): boolean => this.#latestRequests.get(key) === change;
    const forget = (): void => {
      if (isLatest()) this.#latestRequests.delete(key);
    };
    const isWanted = (): boolean => {
      if (!isCurrent()) forget();
      return isLatest();
    };
    changes.request(change, isWanted, forget);
  }
}
