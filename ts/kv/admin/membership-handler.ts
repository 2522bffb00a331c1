import { isDeepStrictEqual } from 'node:util';
import { EraftError } from '../../base/errors.js';
import type { BackupOptions } from '../../proto/continuous-backup.js';
import { frameBody } from '../../proto/frame.js';
import { type GroupConf, isDiverged, ROLE, settingsOf } from '../../proto/group-conf.js';
import {
  decodeMembersRequest,
  encodeMembersReply,
  type MembershipChange,
  type MembersReply,
  type NodeInfo,
} from '../../proto/members.js';
import type { TlsContext } from '../../tls/tls.js';
import type { NodeId } from '../../transport/address.js';
import { CLUSTER_KIND_NAMES, clusterKindOf } from '../bootstrap-id.js';
import type { BackupProvider } from '../features.js';
import type { NodeDeps } from '../node-deps.js';
import type { PendingRequest } from '../pending-request.js';
import type { LeaderDispatcher } from '../routing/leader-dispatcher.js';
import { Decommissioner } from './decommissioner.js';
import { createLeaderResponder } from './leader-response.js';
import { isReachable } from './node-eligibility.js';
import type { PlacementHandler } from './placement-handler.js';

interface MembershipHandlerDeps extends NodeDeps<'cluster' | 'metaReplica' | 'network' | 'clock'> {
  readonly tls: TlsContext | undefined;
  readonly dispatcher: LeaderDispatcher;
  readonly backups: Pick<BackupProvider, 'claim' | 'status'>;
}

/**
 * Handles requests to list or change the meta group's configuration, which holds the cluster's members and its
 * replicated settings, such as continuous backup and read leases. Runs on the leader of the meta group.
 */
export class MembershipHandler {
  readonly decommissioner: Decommissioner;
  readonly #deps: MembershipHandlerDeps;
  readonly #placement: PlacementHandler;
  readonly #bootstrapId: string;
  /** Claiming a backup target takes time. A slow claim must not undo a backup change that arrived later. */
  #latestBackupChange: MembershipChange | undefined;

  /** @param bootstrapId - Shows whether the cluster runs a key-value store or a custom state machine. */
  constructor(deps: MembershipHandlerDeps, placement: PlacementHandler, bootstrapId: string) {
    this.#deps = deps;
    this.#placement = placement;
    this.#bootstrapId = bootstrapId;
    const reply = (pending: PendingRequest): void =>
      pending.reply(this.#encodeReply(pending, deps.cluster.membership.conf));
    this.decommissioner = new Decommissioner({ ...deps, placement, reply });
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
    if (request.type === 'backup') this.#latestBackupChange = request;
    if (request.type === 'lead' && request.id !== cluster.nodeId) {
      this.#transferLeadershipTo(request.id);
      dispatcher.enqueue(frame, pending, cluster.metaReplica); // The next leader responds.
    } else if (request.type === 'list' || request.type === 'lead') {
      // `lead` does not confirm the leadership: two requests for different nodes would abort each other's confirmation,
      // and each retry would cause another election.
      // Respond at the end of this event-loop turn, so that an in-process client that polls in a loop cannot starve the
      // event loop.
      clock.endOfTurn(() => pending.reply(this.#encodeReply(pending, cluster.membership.conf)));
    } else if (request.type === 'backup' && request.setting !== undefined)
      this.#enableBackup(request, request.setting, pending);
    else this.#change(request, pending);
  }

  /** Proposes the setting only after this node has written to the target. */
  #enableBackup(request: MembershipChange, options: BackupOptions, pending: PendingRequest): void {
    const { cluster, backups } = this.#deps;
    const { clusterId } = cluster.membership;
    if (clusterId === undefined) throw new EraftError('ERAFT_UNAVAILABLE', 'the cluster has not formed yet. Retry');
    pending.timeoutReason = `the backup target has not responded to node ${cluster.nodeId}. Check its address`;
    const { term } = cluster.metaReplica;
    pending.markDispatched();
    backups
      .claim(options, clusterId)
      .then((setting) => {
        if (!isDeepStrictEqual(request, this.#latestBackupChange))
          throw new EraftError('ERAFT_BAD_REQUEST', 'superseded by a later change of the backup setting');
        if (cluster.metaReplica.role === 'leader' && cluster.metaReplica.term === term)
          this.#change({ type: 'backup', setting }, pending);
        else pending.rejectNotLeader();
      })
      .catch((error: EraftError) => pending.reject(error));
  }

  #change(request: MembershipChange, pending: PendingRequest): void {
    this.#validate(request);
    pending.timeoutReason = this.#changeTimeoutReason();
    // From here on, a timeout must report that the change may have been applied.
    pending.markDispatched();
    if (request.type === 'remove' || request.type === 'replace') this.decommissioner.request(request, pending);
    else if (request.type === 'cancelRemoval')
      this.#propose(request, pending, this.decommissioner.dropUnstored(request.id));
    else this.#propose(request, pending);
  }

  #validate(request: MembershipChange): void {
    const { cluster } = this.#deps;
    const clusterKind = clusterKindOf(this.#bootstrapId);
    if (request.type === 'join' && (request.kind ?? 'store') !== clusterKind)
      throw new EraftError(
        'ERAFT_WRONG_CLUSTER',
        `cannot join: the cluster at this address runs ${CLUSTER_KIND_NAMES[clusterKind]}. Check the address`,
      );
    if (request.type === 'join' && cluster.membership.addressOf(cluster.nodeId) === undefined) {
      const reason = `peers cannot reach node ${cluster.nodeId}, because it was started without --peer-listen (option: peerListen)`;
      throw new EraftError('ERAFT_BAD_REQUEST', `cannot join: ${reason}. Restart that node with the option`);
    }
    if (request.type === 'readLease' && clusterKind !== 'store')
      throw new EraftError('ERAFT_BAD_REQUEST', 'a replicated state machine does not support read leases');
    // A join request has an id only if the joining node has a certificate, which mandatory TLS requires.
    if (request.type === 'join' && request.id === undefined && this.#deps.tls?.isOptional === false)
      throw new EraftError('ERAFT_TLS', 'cannot join without a node certificate. Create one with `eraft cert node`');
    // A new leader's log may hold a removal that its committed configuration does not show yet.
    if (request.type === 'cancelRemoval' && !cluster.metaReplica.isEstablishedLeader)
      throw new EraftError('ERAFT_UNAVAILABLE', 'the new leader has not committed an entry yet. Retry');
  }

  #propose(request: MembershipChange, pending: PendingRequest, onOutcome?: (isInEffect: boolean) => void): void {
    const { metaReplica } = this.#deps;
    const hostsShards = (node: number): boolean => this.#placement.hostsShards(node);
    const respond = createLeaderResponder(metaReplica, pending);
    metaReplica.changes.request(
      // A join replaces an unreachable learner that has the same address, but only if that learner hosts no shards.
      request.type === 'join' ? { ...request, hostsShards } : request,
      // An operator's change continues without its caller. A node that has given up its join must not be added.
      /* isWanted */ () => request.type !== 'join' || !pending.releaseIfAbandoned(),
      (outcome) => {
        respond(EraftError.is(outcome) ? outcome : this.#encodeReply(pending, outcome));
        onOutcome?.(!EraftError.is(outcome));
      },
    );
    metaReplica.schedule();
  }

  #changeTimeoutReason(): string {
    const { cluster } = this.#deps;
    const unreachable = cluster.membership.ids.filter((id) => !isReachable(this.#deps, id));
    if (unreachable.length === 0) return 'a new voter must catch up with the leader first. Retry';
    const reason = `a quorum of the new voters must be running, but node ${unreachable.join(', ')} is unreachable`;
    return `${reason}. If it is permanently lost, remove it first (eraft node remove ${unreachable[0]})`;
  }

  #transferLeadershipTo(id: NodeId): void {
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

  /** `conf` must be the current configuration, because the reply gives its index to a joining node. */
  #encodeReply(pending: PendingRequest, conf: GroupConf): Uint8Array {
    const { clusterId = '', confIndex: index } = this.#deps.cluster.membership;
    const nodes = [...conf.members.keys()].sort((a, b) => a - b).map((id) => this.#nodeInfo(conf, id));
    const reply: MembersReply = {
      cluster: clusterId,
      bootstrapId: this.#bootstrapId,
      index,
      nextId: conf.nextId,
      ...settingsOf(conf),
      backupStatus: this.#deps.backups.status,
      nodes,
    };
    return encodeMembersReply(reply, pending.group, pending.requestId);
  }

  #nodeInfo({ members }: GroupConf, id: NodeId): NodeInfo {
    const { cluster } = this.#deps;
    // A bit set. A member that is neither a voter nor a learner is only in the outgoing half of a joint configuration.
    const role = members.get(id)?.role ?? 0;
    return {
      id,
      directoryId: cluster.membership.directoryIdOf(id) ?? null,
      role: (role & ROLE.voter) !== 0 ? 'voter' : (role & ROLE.learner) !== 0 ? 'learner' : 'leaving',
      address: cluster.clientAddressOf(id) ?? null,
      peerAddress: cluster.membership.addressOf(id) ?? null,
      connected: isReachable(this.#deps, id),
      leader: id === cluster.metaReplica.leader,
      decommission: members.get(id)?.decommission,
    };
  }
}
