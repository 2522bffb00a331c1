import { EraftError } from '../../base/errors.js';
import { highestLevel } from '../../base/feature-level.js';
import { decodeStatusReply, encodeStatusReply } from '../../proto/connection-frames.js';
import type { BackupStatus } from '../../proto/continuous-backup.js';
import { effectiveCostBudgets } from '../../proto/cost-budgets.js';
import { encodeFrame, FRAME, frameBody, META_GROUP } from '../../proto/frame.js';
import { confStateOf, isDecommissioning } from '../../proto/group-conf.js';
import { effectiveSplitLimits } from '../../proto/splitting.js';
import { mergeTlsStatus } from '../../tls/status.js';
import type { TlsContext } from '../../tls/tls.js';
import type { PeerError } from '../../transport/peer-error.js';
import type { RemovalProgress } from '../admin/placement-handler.js';
import type { InternalClient } from '../internal-client.js';
import type { NodeDeps } from '../node-deps.js';
import type { PendingRequest } from '../pending-request.js';
import { hasUnknownShards } from './availability.js';
import { countLocalShards } from './local-shard-counts.js';
import { listShards } from './shard-list.js';
import type { ShardUsageMonitor } from './shard-usage.js';
import {
  type FullClusterStatus,
  type FullNodeStatus,
  type PeerStatus,
  roleOf,
  unreachableNodeStatus,
} from './status.js';
import type { VitalSigns } from './vital-signs.js';

const STATUS_TIMEOUT_MS = 1_000;
/** The body of a status request to a peer is empty, or this one byte if the response should include `shardUsage`. */
const WITH_USAGE = 1;
const REPLICA_FAULTS_LISTED_MAX = 32;

interface StatusCollectorDeps extends NodeDeps<'cluster' | 'stateMachine' | 'network' | 'clock'> {
  readonly client: InternalClient;
  readonly certificates: ReadonlySet<TlsContext>;
  readonly vitals: VitalSigns | undefined;
  readonly usage: ShardUsageMonitor;
  readonly hasAuth: boolean;
  readonly hasCertificateUsers: () => boolean;
  readonly backupStatus: () => BackupStatus | undefined;
  readonly removalProgress: (node: number) => RemovalProgress;
  readonly shardProblems: () => Pick<FullNodeStatus, 'blockedSplits' | 'blockedTransactions'>;
}

/**
 * Builds this node's status, and collects the status of its peers. The Raft fields of a status describe the meta group.
 */
export class StatusCollector {
  /** The functions with which the server's listeners supply additional status fields. */
  readonly #extraFields: { http?: () => object; redis?: () => object } = {};
  readonly #deps: StatusCollectorDeps;
  /** The rounds in flight, by whether they include `shardUsage`. */
  readonly #rounds = new Map<boolean, { readonly deadline: number; readonly result: Promise<FullClusterStatus> }>();

  constructor(deps: StatusCollectorDeps) {
    this.#deps = deps;
  }

  setExtraFields(listener: 'http' | 'redis', fields: () => object): void {
    this.#extraFields[listener] = fields;
  }

  /** A peer or a direct client gets only this node's status. Other clients get the status of all nodes. */
  handle(frame: Uint8Array, pending: PendingRequest): void {
    const respond = (status: unknown): void =>
      pending.reply(encodeStatusReply(JSON.stringify(status), pending.group, pending.requestId));
    const reject = (cause: unknown): void =>
      pending.reject(new EraftError('ERAFT_UNAVAILABLE', `cannot collect the status: ${String(cause)}`, { cause }));
    if (pending.mustNotForward) respond(this.#detailedStatus(frameBody(frame)[0] === WITH_USAGE));
    else this.clusterStatus(pending.peerTimeoutMs(this.#deps.clock.now())).then(respond, reject);
  }

  localStatus(): FullNodeStatus {
    const { cluster, stateMachine } = this.#deps;
    const { nodeId, statusNote, isStopped, replicationFault, damage } = cluster;
    const replica = cluster.metaReplica;
    const { logBytes, storeBytes } = cluster.progress;
    const labels = cluster.labelsOf(nodeId);
    return {
      id: nodeId,
      address: cluster.clientAddressOf(nodeId),
      reachable: true,
      role: roleOf(cluster),
      peerAddress: cluster.membership.addressOf(nodeId),
      term: replica.term,
      leader: replica.leader,
      commitIndex: replica.commitIndex,
      appliedIndex: replica.appliedIndex,
      lastIndex: replica.lastIndex,
      firstIndex: replica.status().firstIndex,
      // The storage engine of a stopped node can no longer be queried.
      revision: isStopped ? 0 : stateMachine.revision(META_GROUP),
      logBytes,
      storeBytes,
      installing: cluster.replicas.some(({ isInstallingSnapshot }) => isInstallingSnapshot),
      diskFull: cluster.isDiskFull,
      ...countLocalShards(cluster, stateMachine),
      ...(replicationFault && { replicationFault }),
      directoryId: cluster.membership.directoryId,
      version: cluster.membership.build.version,
      featureLevelMax: highestLevel(cluster.membership.build.levels).number,
      ...(Object.keys(labels).length > 0 && { labels }),
      ...(statusNote !== undefined && { problem: statusNote }),
      ...(damage && { damage }),
      ...mergeTlsStatus(this.#deps.certificates),
      ...(this.#deps.hasAuth && { auth: true }),
      ...(this.#deps.hasCertificateUsers() && { hasCertificateUsers: true }),
      ...this.#extraFields.http?.(),
      ...this.#extraFields.redis?.(),
      peers: this.#peerStatuses(),
    };
  }

  /**
   * Returns the local status as it appears in the cluster status. It adds health measurements (`vitals`), the shards
   * that cannot be split, and the cross-shard transactions that are stuck.
   */
  #detailedStatus(withUsage: boolean): FullNodeStatus {
    const { isStopped } = this.#deps.cluster;
    const vitals = isStopped ? undefined : this.#deps.vitals?.read();
    const { blockedSplits = [], blockedTransactions = [] } = isStopped ? {} : this.#deps.shardProblems();
    const replicaFaults = isStopped ? [] : this.#deps.cluster.replicaFaults.slice(0, REPLICA_FAULTS_LISTED_MAX);
    const snapshotReadErrors = (isStopped ? [] : this.#deps.cluster.replicas)
      .flatMap(({ snapshotReadError }) => snapshotReadError ?? [])
      .slice(0, REPLICA_FAULTS_LISTED_MAX);
    return {
      ...this.localStatus(),
      ...(replicaFaults.length > 0 && { replicaFaults }),
      ...(snapshotReadErrors.length > 0 && { snapshotReadErrors }),
      ...(blockedSplits.length > 0 && { blockedSplits }),
      ...(blockedTransactions.length > 0 && { blockedTransactions }),
      ...(vitals && { vitals }),
      ...(withUsage && !isStopped && { shardUsage: this.#deps.usage.report() }),
      ...this.#backupFields(),
      ...this.#decommissioningField(),
    };
  }

  #decommissioningField(): Pick<FullNodeStatus, 'decommissioning'> {
    const { membership, metaReplica, isStopped } = this.#deps.cluster;
    const isLeader = !isStopped && metaReplica.role === 'leader';
    const decommissioning = membership.ids
      .filter((node) => isDecommissioning(membership.conf, node))
      .map((node) => ({ node, ...(isLeader && this.#deps.removalProgress(node)) }));
    return decommissioning.length > 0 ? { decommissioning } : {};
  }

  #backupFields(): Pick<FullNodeStatus, 'backup' | 'backupTargetProblem'> {
    const backup = this.#deps.backupStatus();
    if (backup !== undefined && this.#deps.cluster.metaReplica.role === 'leader') return { backup };
    return backup?.problem === undefined ? {} : { backupTargetProblem: backup.problem };
  }

  /**
   * Returns the cluster status. Concurrent callers share one round of requests to the peers, unless that round's
   * deadline is later than the new caller's, or only one of them includes `shardUsage`.
   */
  clusterStatus(timeoutMs = STATUS_TIMEOUT_MS, withUsage = false): Promise<FullClusterStatus> {
    const deadline = this.#deps.clock.now() + timeoutMs;
    const inFlight = this.#rounds.get(withUsage);
    if (inFlight !== undefined && inFlight.deadline <= deadline) return inFlight.result;
    const result = this.#collectClusterStatus(timeoutMs, withUsage).finally(() => {
      if (this.#rounds.get(withUsage)?.result === result) this.#rounds.delete(withUsage);
    });
    this.#rounds.set(withUsage, { deadline, result });
    return result;
  }

  /** Returns the status of every node, sorted by node id. */
  async nodeStatuses(timeoutMs = STATUS_TIMEOUT_MS, withUsage = false): Promise<FullNodeStatus[]> {
    const { cluster } = this.#deps;
    const others = cluster.membership.ids.filter((id) => id !== cluster.nodeId);
    const replies = await Promise.all(others.map((id) => this.#fetchStatusWithClockSkew(id, timeoutMs, withUsage)));
    return [this.#detailedStatus(withUsage), ...replies].sort((a, b) => a.id - b.id);
  }

  async #collectClusterStatus(timeoutMs: number, withUsage: boolean): Promise<FullClusterStatus> {
    const { cluster } = this.#deps;
    const nodes = await this.nodeStatuses(timeoutMs, withUsage);
    const { leader } = cluster.metaReplica;
    const { clusterId, conf } = cluster.membership;
    // The meta group holds the client keys until the first split, after which it has only the system keys.
    const isSplit = cluster.shardMap.find(META_GROUP)?.system === true;
    const shards = isSplit ? listShards(cluster.shardMap) : {};
    const { learners } = confStateOf(conf);
    const { decommissioning } =
      nodes.find(({ id, reachable }) => id === leader && reachable) ?? this.#decommissioningField();
    const unknownProgress = { ranges: [], gaps: [], problem: 'the leader, which makes the backups, is unavailable' };
    const backup =
      nodes.find(({ id }) => id === leader)?.backup ?? (conf.backup && { ...conf.backup, ...unknownProgress });
    return {
      clusterId: clusterId ?? null,
      leader: leader === 0 ? null : leader,
      answeredBy: cluster.nodeId,
      featureLevel: conf.level.number,
      nodes,
      learners,
      ...(decommissioning && { decommissioning }),
      ...shards,
      ...(hasUnknownShards(cluster) && { hasUnknownShards: true }),
      nextNodeId: cluster.membership.highestNodeId + 1,
      splitLimits: effectiveSplitLimits(conf.splitLimits),
      costBudgets: effectiveCostBudgets(conf.costBudgets),
      readLeaseMs: conf.readLeaseMs || null,
      ...(backup && { backup }),
      consistency: this.#deps.cluster.consistency,
    };
  }

  #peerStatuses(): PeerStatus[] {
    const { cluster, network } = this.#deps;
    const progress = new Map(cluster.metaReplica.followerProgress().map((entry) => [entry.id, entry]));
    return cluster.membership.ids
      .filter((id) => id !== cluster.nodeId)
      .map((id) => {
        const peerError = cluster.peers.get(id)?.error ?? null;
        const peerProgress = progress.get(id);
        const recentRestarts = cluster.recentRestartsOf(id);
        const slowRoundTripMs = cluster.links.slowRoundTripMs(id);
        return {
          id,
          address: cluster.membership.addressOf(id),
          connected: network.connected(id),
          ...(network.connected(id) && !cluster.links.canReach(id) && { isSilent: true as const }),
          directoryId: cluster.membership.directoryIdOf(id) ?? null,
          ...(slowRoundTripMs === undefined ? {} : { slowRoundTripMs }),
          ...(recentRestarts > 0 && { recentRestarts }),
          ...(peerError === null ? {} : peerErrorFields(peerError)),
          ...(peerProgress && {
            match: peerProgress.match,
            replicationState: peerProgress.state,
            beyondRetention: peerProgress.beyondRetention,
          }),
        };
      });
  }

  /**
   * Fetches a peer's status, and estimates its clock skew. The peer read its wall clock (`vitals.timeMs`) at some time
   * between the request and the response. Only the amount by which its reading lies outside that interval counts as
   * skew, so network delay causes no false alarm.
   */
  async #fetchStatusWithClockSkew(id: number, timeoutMs: number, withUsage: boolean): Promise<FullNodeStatus> {
    const { vitals } = this.#deps;
    // The local `vitals.timeMs` is a getter that reads the wall clock on each access.
    const sentAtMs = vitals?.timeMs ?? 0;
    const status = await this.#fetchStatus(id, timeoutMs, withUsage);
    const peerTimeMs = status.vitals?.timeMs;
    if (vitals === undefined || peerTimeMs === undefined) return status;
    return { ...status, clockAheadMs: peerTimeMs - Math.min(Math.max(peerTimeMs, sentAtMs), vitals.timeMs) };
  }

  #fetchStatus(id: number, timeoutMs: number, withUsage: boolean): Promise<FullNodeStatus> {
    const { cluster, network } = this.#deps;
    const unreachableStatus = unreachableNodeStatus(id, cluster.clientAddressOf(id), cluster.membership.addressOf(id));
    // The status shows what this node reaches directly, so the request must not go through a relay.
    if (!network.connected(id)) return Promise.resolve(unreachableStatus);
    const request = withUsage ? Uint8Array.of(WITH_USAGE) : new Uint8Array(0);
    const frame = encodeFrame(FRAME.status, META_GROUP, /* requestId */ 0, /* deadlineMs */ 0, request);
    const decode = (body: Uint8Array): FullNodeStatus => JSON.parse(decodeStatusReply(body)) ?? unreachableStatus;
    return this.#deps.client
      .requestFromPeer(id, frame, FRAME.statusReply, decode, timeoutMs)
      .catch(() => unreachableStatus);
  }
}

/** Reports a network error as `unreachable`, and a handshake that either node rejected as `refused`. */
function peerErrorFields({ source, code, reason }: PeerError): Pick<PeerStatus, 'refused' | 'unreachable'> {
  return source === 'network' ? { unreachable: reason } : { refused: `${code}: ${reason}` };
}
