import { EraftError } from '../../base/errors.js';
import { frameBody } from '../../proto/frame.js';
import { type GroupConf, isDiverged, ROLE } from '../../proto/group-conf.js';
import {
  decodeMembersRequest,
  encodeMembersReply,
  type MembershipChange,
  type MembersReply,
  type NodeInfo,
} from '../../proto/members.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { TlsContext } from '../../tls/tls.js';
import type { ContinuousBackup } from '../backup/continuous-backup.js';
import { CLUSTER_KIND_NAMES, clusterKindOf } from '../bootstrap-id.js';
import type { NodeDeps } from '../node-deps.js';
import type { PendingRequest } from '../pending-request.js';
import type { LeaderDispatcher } from '../routing/leader-dispatcher.js';
import type { PlacementHandler } from './placement-handler.js';

type Removal = Extract<MembershipChange, { type: 'remove' | 'replace' }>;

/**
 * The steps of a node's removal, after a dry run of the change:
 *
 * 1. `checking`: waits until it is known that no shard loses fault tolerance, and then starts to move the shards away.
 * 2. `draining`: waits until the node has no shards, and then proposes the change.
 */
type RemovalStep = 'checking' | 'draining';

interface RunningRemoval {
  readonly request: Removal;
  readonly pending: PendingRequest;
}

interface MembershipHandlerDeps extends NodeDeps<'cluster' | 'metaReplica' | 'network' | 'clock'> {
  readonly tls: TlsContext | undefined;
  readonly dispatcher: LeaderDispatcher;
  readonly continuousBackup: Pick<ContinuousBackup, 'claim' | 'status'>;
}

/**
 * Handles requests to list or change the cluster's members. Runs on the leader of the meta group. A node is drained
 * before it is removed: all its shards move to other nodes.
 */
export class MembershipHandler {
  readonly #deps: MembershipHandlerDeps;
  readonly #placement: PlacementHandler;
  readonly #bootstrapId: string;
  readonly #removals = new Map<RunningRemoval, RemovalStep>();

  /** @param bootstrapId - Shows whether the cluster runs a key-value store or a custom state machine. */
  constructor(deps: MembershipHandlerDeps, placement: PlacementHandler, bootstrapId: string) {
    this.#deps = deps;
    this.#placement = placement;
    this.#bootstrapId = bootstrapId;
  }

  /**
   * Handles a membership request. A `lead` request asks for node `id` to become the leader.
   *
   * @throws EraftError ERAFT_BAD_REQUEST, ERAFT_UNAVAILABLE
   */
  handle(frame: Uint8Array, pending: PendingRequest): void {
    const request = decodeMembersRequest(frameBody(frame));
    const { cluster, dispatcher, clock } = this.#deps;
    pending.isAdminChange = request.type !== 'list';
    if (!dispatcher.serveOrForward(frame, pending, cluster.metaReplica)) return;
    if (request.type === 'lead' && request.id !== cluster.nodeId) {
      this.#transferLeadershipTo(request.id);
      dispatcher.enqueue(frame, pending, cluster.metaReplica); // The next leader responds.
    } else if (request.type === 'list' || request.type === 'lead') {
      // Respond at the end of this event-loop turn, so that an in-process client that polls in a loop cannot starve the
      // event loop.
      clock.endOfTurn(() => this.#reply(pending, cluster.membership.conf));
    } else if (request.type === 'backup' && request.setting !== undefined)
      this.#enableBackup(request, request.setting.target, pending);
    else this.#change(request, pending);
  }

  /** Proposes the setting only after this node has written to the target. */
  #enableBackup(request: MembershipChange, target: string, pending: PendingRequest): void {
    const { cluster, continuousBackup } = this.#deps;
    const { clusterId } = cluster.membership;
    if (clusterId === undefined) throw new EraftError('ERAFT_UNAVAILABLE', 'the cluster has not formed yet. Retry');
    pending.timeoutReason = `the backup target has not responded to node ${cluster.nodeId}. Check its address`;
    continuousBackup
      .claim(target, clusterId)
      .then(() => {
        if (pending.releaseIfAbandoned()) return;
        if (cluster.metaReplica.role === 'leader') this.#change(request, pending);
        else pending.rejectNotLeader();
      })
      .catch((error: EraftError) => pending.reject(error));
  }

  #change(request: MembershipChange, pending: PendingRequest): void {
    const { cluster } = this.#deps;
    const clusterKind = clusterKindOf(this.#bootstrapId);
    if (request.type === 'join' && (request.kind ?? 'store') !== clusterKind)
      throw new EraftError(
        'ERAFT_WRONG_CLUSTER',
        `cannot join: the cluster at this address runs ${CLUSTER_KIND_NAMES[clusterKind]}. Check the address`,
      );
    if (request.type === 'join' && cluster.membership.addressOf(cluster.nodeId) === undefined) {
      const reason = `peers cannot reach node ${cluster.nodeId}, because it was started without --peer-listen (option: listen)`;
      throw new EraftError('ERAFT_BAD_REQUEST', `cannot join: ${reason}. Restart that node with the option`);
    }
    if (request.type === 'readLease' && clusterKind !== 'store')
      throw new EraftError('ERAFT_BAD_REQUEST', 'a replicated state machine does not support read leases');
    // A join request has an id only if the joining node has a certificate. One is required if TLS is enabled and not
    // optional.
    if (request.type === 'join' && request.id === undefined && this.#deps.tls?.isOptional === false)
      throw new EraftError('ERAFT_TLS', 'cannot join without a node certificate. Create one with `eraft cert node`');
    pending.timeoutReason = this.#changeTimeoutReason(this.#removesNode(request) ? request.id : undefined);
    // From here on, a timeout must report that the change may have been applied.
    pending.markDispatched();
    if (this.#removesNode(request)) this.#startRemoval(request, pending);
    else this.#propose(request, pending);
  }

  #propose(request: MembershipChange, pending: PendingRequest): void {
    const { metaReplica } = this.#deps;
    const hostsShards = (node: number): boolean => this.#placement.hostsShards(node);
    metaReplica.changes.request(
      // A join replaces an unreachable learner that has the same address, but only if that learner hosts no shards.
      request.type === 'join' ? { ...request, hostsShards } : request,
      /* isWanted */ () => !pending.releaseIfAbandoned(),
      (outcome) => (EraftError.is(outcome) ? pending.reject(outcome) : this.#reply(pending, outcome)),
      // The change may wait for a long time behind another one. A split in the meantime may place a new shard on the
      // drained node, so check again that the node is empty.
      /* isReady */ () => !this.#removesNode(request) || !hostsShards(request.id),
    );
    metaReplica.schedule();
  }

  /** Returns whether the change takes a current member out of the cluster. */
  #removesNode(request: MembershipChange): request is Removal {
    const { members } = this.#deps.cluster.membership.conf;
    return (request.type === 'remove' || request.type === 'replace') && members.has(request.id);
  }

  /** Validates first, so that a node is not drained for a change that is invalid or would lack a quorum. */
  #startRemoval(request: Removal, pending: PendingRequest): void {
    const { metaReplica } = this.#deps;
    const isWanted = (): boolean => !pending.releaseIfAbandoned();
    metaReplica.changes.dryRun(request, isWanted, (outcome) => {
      if (EraftError.is(outcome)) pending.reject(outcome);
      else this.#removals.set({ request, pending }, 'checking');
    });
    metaReplica.schedule();
  }

  /** Advances the removals. They wait for the placement controller, which also runs on ticks. */
  tick(): void {
    for (const [removal, step] of this.#removals) {
      const next = this.#advanceRemoval(step, removal);
      if (next === 'done') this.#removals.delete(removal);
      else this.#removals.set(removal, next);
    }
  }

  #advanceRemoval(step: RemovalStep, { request, pending }: RunningRemoval): RemovalStep | 'done' {
    if (pending.releaseIfAbandoned()) return 'done';
    // Only the leader moves shards, so a former leader rejects the request, which is then retried on the next one.
    if (this.#deps.cluster.metaReplica.role !== 'leader') {
      pending.rejectNotLeader();
      return 'done';
    }
    const node = request.id;
    if (step === 'checking') {
      try {
        const replacement = request.type === 'replace' ? request.by : undefined;
        if (request.force !== true && !this.#placement.checkRemoval(node, replacement)) return 'checking';
      } catch (error) {
        if (!EraftError.is(error)) throw error;
        pending.reject(error);
        return 'done';
      }
      this.#placement.startDraining(node, /* isWanted */ () => !pending.releaseIfAbandoned());
    }
    if (!this.#placement.hostsShards(node)) {
      pending.timeoutReason = this.#changeTimeoutReason(node);
      this.#propose(request, pending);
      return 'done';
    }
    pending.timeoutReason = this.#drainTimeoutReason(node);
    return 'draining';
  }

  #drainTimeoutReason(node: number): string {
    const { shards } = this.#deps.cluster.shardMap;
    const leaderlessShardIds = shards
      .filter(({ nodes, leader }) => leader === undefined && nodes.includes(node))
      .map(({ group }) => group);
    if (leaderlessShardIds.length === 0) return `shards are still moving off node ${node}. Retry`;
    const reason = `shard ${leaderlessShardIds.join(', ')} has a replica on node ${node} and cannot move while most of its nodes are unreachable`;
    return `${reason}. Start those nodes. If they are permanently lost, use eraft recover; data that only they held is lost`;
  }

  /** @param leavingNode - The node being removed, which does not have to be reachable. */
  #changeTimeoutReason(leavingNode: number | undefined): string {
    const { cluster, network } = this.#deps;
    const unreachable = cluster.membership.ids.filter(
      (id) => id !== cluster.nodeId && id !== leavingNode && !network.connected(id),
    );
    if (unreachable.length === 0) return 'a new voter must catch up with the leader first. Retry';
    const reason = `a quorum of the new voters must be running, but node ${unreachable.join(', ')} is unreachable`;
    return `${reason}. If it is permanently lost, remove it first (eraft node remove ${unreachable[0]})`;
  }

  #transferLeadershipTo(id: ReplicaId): void {
    const { cluster, metaReplica } = this.#deps;
    if (cluster.membership.conf.members.get(id)?.role !== ROLE.voter)
      throw new EraftError(
        'ERAFT_BAD_REQUEST',
        `cannot transfer leadership to node ${id}: it is not a voter in this cluster`,
      );
    if (isDiverged(cluster.membership.conf, id))
      throw new EraftError(
        'ERAFT_BAD_REQUEST',
        `cannot transfer leadership to node ${id}: its data has diverged. Rebuild it first: eraft shard rebuild 1 ${id}`,
      );
    if (!metaReplica.transferLeadership(id))
      throw new EraftError(
        'ERAFT_UNAVAILABLE',
        `cannot transfer leadership to node ${id}: it is unreachable or lagging`,
      );
    metaReplica.schedule();
  }

  #reply(pending: PendingRequest, conf: GroupConf): void {
    const { clusterId = '', index } = this.#deps.cluster.membership;
    const nodes = [...conf.members.keys()].sort((a, b) => a - b).map((id) => this.#nodeInfo(conf, id));
    const { nextId, voters, level, splitLimits, costBudgets, readLeaseMs } = conf;
    const reply: MembersReply = {
      cluster: clusterId,
      bootstrapId: this.#bootstrapId,
      index,
      nextId,
      voters,
      level,
      splitLimits,
      costBudgets,
      readLeaseMs,
      backup: conf.backup,
      backupStatus: this.#deps.continuousBackup.status,
      nodes,
    };
    pending.reply(encodeMembersReply(reply, pending.group, pending.requestId));
  }

  #nodeInfo({ members }: GroupConf, id: ReplicaId): NodeInfo {
    const { cluster, network } = this.#deps;
    const isLocalNode = id === cluster.nodeId;
    // A bit set. A member that is neither a voter nor a learner is only in the outgoing half of a joint configuration.
    const role = members.get(id)?.role ?? 0;
    return {
      id,
      directoryId: cluster.membership.directoryIdOf(id) ?? null,
      role: (role & ROLE.voter) !== 0 ? 'voter' : (role & ROLE.learner) !== 0 ? 'learner' : 'leaving',
      address: cluster.clientAddressOf(id) ?? null,
      peerAddress: cluster.membership.addressOf(id) ?? null,
      connected: isLocalNode || network.connected(id),
      leader: id === cluster.metaReplica.leader,
    };
  }
}
