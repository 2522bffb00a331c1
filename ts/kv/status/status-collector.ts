import { highestLevel } from '../../base/feature-level.js';
import { decodeStatusReply } from '../../proto/connection-frames.js';
import { encodeFrame, FRAME, frameBody } from '../../proto/frame.js';
import { confStateOf } from '../../proto/group-conf.js';
import { effectiveSplitLimits } from '../../proto/splitting.js';
import type { ReplicaId } from '../../raft/messages.js';
import { mergeTlsStatus } from '../../tls/status.js';
import type { PeerError } from '../../transport/peer-error.js';
import type { Requester } from '../requester.js';
import type { KvServiceOptions } from '../service.js';
import { countLocalShards, listShards } from './shard-list.js';
import {
  type ClusterStatus,
  type NodeRole,
  type NodeStatus,
  type PeerStatus,
  unreachableNodeStatus,
} from './status.js';

const EMPTY_BYTES = new Uint8Array(0);

type ShardProblemsProvider = () => Pick<NodeStatus, 'blockedSplits' | 'blockedTransactions'>;

/**
 * Sends a request to a peer, and passes the response to `requester`. `deadlineMs` is a duration from now. Returns false
 * if the peer is unreachable.
 */
export type SendToPeer = (frame: Uint8Array, requester: Requester, to: ReplicaId, deadlineMs: number) => boolean;

/**
 * Builds this node's status, and collects the status of its peers. The Raft fields of a status describe the meta group,
 * the Raft group to which all nodes belong.
 */
export class StatusCollector {
  /** Returns additional status fields, which the server supplies. */
  extraFields: () => object = () => ({});
  readonly #options: KvServiceOptions;
  readonly #sendToPeer: SendToPeer;
  readonly #shardProblems: ShardProblemsProvider;
  #failed = false;
  #isStorageClosed = false;
  #collectionInFlight: { readonly deadline: number; readonly result: Promise<ClusterStatus> } | null = null;

  constructor(options: KvServiceOptions, shardProblems: ShardProblemsProvider, sendToPeer: SendToPeer) {
    this.#shardProblems = shardProblems;
    this.#options = options;
    this.#sendToPeer = sendToPeer;
  }

  /** Called when the node has stopped after a fatal error. */
  onFailed(): void {
    this.#failed = true;
  }

  /** Called when the storage engine can no longer be queried. */
  onStorageClosed(): void {
    this.#isStorageClosed = true;
  }

  get role(): NodeRole {
    const { multiRaft } = this.#options;
    if (this.#failed) return 'failed';
    const { membershipState } = multiRaft;
    // A node that does not take part in Raft reports why, for example 'removed'.
    if (membershipState !== 'member') return membershipState;
    return multiRaft.metaReplica.raft.role;
  }

  localStatus(): NodeStatus {
    const { multiRaft, stateMachine, nodeId, version } = this.#options;
    const { raft, applier } = multiRaft.metaReplica;
    const { logBytes, storeBytes, diskFull } = multiRaft.progress;
    const snapshot = this.#isStorageClosed ? null : multiRaft.snapshots.latest;
    const { statusNote } = multiRaft;
    const labels = multiRaft.labelsOf(nodeId);
    // The note is a warning for the operator, or the progress of an incoming snapshot.
    const problem = statusNote === '' ? {} : { problem: statusNote };
    return {
      id: nodeId,
      address: multiRaft.clientAddressOf(nodeId),
      reachable: true,
      role: this.role,
      peerAddress: multiRaft.membership.addressOf(nodeId),
      term: raft.term,
      leader: raft.leader,
      commitIndex: raft.commit,
      appliedIndex: applier.applied,
      lastIndex: raft.lastIndex,
      firstIndex: raft.firstIndex,
      revision: this.#isStorageClosed ? 0 : stateMachine.revision(multiRaft.metaReplica.groupId),
      logBytes,
      storeBytes,
      snapshotBytes: snapshot?.bytes ?? 0,
      snapshotIndex: snapshot?.index ?? 0,
      installing: multiRaft.replicas.some((replica) => replica.raft.installing),
      diskFull,
      ...(this.#isStorageClosed
        ? { shardReplicas: 0, shardsLed: 0, shardsBehind: 0 }
        : countLocalShards(multiRaft, stateMachine)),
      directoryId: multiRaft.membership.directoryId,
      version,
      // A feature level is a version of the replicated behaviour, like etcd's cluster version.
      featureLevelMax: highestLevel(multiRaft.membership.build.levels).number,
      ...(Object.keys(labels).length > 0 && { labels }),
      ...problem,
      ...mergeTlsStatus(this.#options.certificates),
      ...(this.#options.users.auth && { auth: true }),
      ...this.extraFields(),
      peers: this.#peerStatuses(),
    };
  }

  /**
   * Returns the local status as it appears in the cluster status. It adds health measurements (`vitals`), the shards
   * that cannot be split, and the cross-shard transactions that are stuck.
   */
  detailedStatus(): NodeStatus {
    const vitals = this.#isStorageClosed ? undefined : this.#options.vitals?.read();
    const { blockedSplits = [], blockedTransactions = [] } = this.#isStorageClosed ? {} : this.#shardProblems();
    return {
      ...this.localStatus(),
      ...(blockedSplits.length > 0 && { blockedSplits }),
      ...(blockedTransactions.length > 0 && { blockedTransactions }),
      ...(vitals && { vitals }),
    };
  }

  /**
   * Returns the cluster status. Concurrent callers share one round of requests to the peers, unless that round's
   * deadline is later than the new caller's.
   */
  clusterStatus(timeoutMs: number): Promise<ClusterStatus> {
    const deadline = this.#options.clock.now() + timeoutMs;
    if (this.#collectionInFlight === null || this.#collectionInFlight.deadline > deadline) {
      const collection = { deadline, result: this.#collectClusterStatus(timeoutMs) };
      this.#collectionInFlight = collection;
      void collection.result.finally(() => {
        if (this.#collectionInFlight === collection) this.#collectionInFlight = null;
      });
    }
    return this.#collectionInFlight.result;
  }

  /** Returns the status of every node, sorted by node id. */
  async nodeStatuses(timeoutMs: number): Promise<NodeStatus[]> {
    const { multiRaft, nodeId } = this.#options;
    const others = multiRaft.membership.ids.filter((id) => id !== nodeId);
    const replies = await Promise.all(others.map((id) => this.#fetchStatusWithClockSkew(id, timeoutMs)));
    return [this.detailedStatus(), ...replies].sort((a, b) => a.id - b.id);
  }

  async #collectClusterStatus(timeoutMs: number): Promise<ClusterStatus> {
    const { multiRaft, nodeId } = this.#options;
    const nodes = await this.nodeStatuses(timeoutMs);
    const { leader } = multiRaft.metaReplica.raft;
    const { clusterId, conf } = multiRaft.membership;
    // The meta group starts with all keys. After the first split it holds only cluster metadata, and `system` is true.
    const isSplit = multiRaft.shardMap.find(multiRaft.metaReplica.groupId)?.system === true;
    const shards = isSplit ? listShards(multiRaft.shardMap) : {};
    const { learners } = confStateOf(conf);
    return {
      clusterId,
      leader: leader === 0 ? null : leader,
      answeredBy: nodeId,
      featureLevel: conf.level.number,
      nodes,
      learners,
      ...shards,
      splitLimits: effectiveSplitLimits(conf.splitLimits),
      consistency: multiRaft.consistencyChecker.status,
    };
  }

  #peerStatuses(): PeerStatus[] {
    const { multiRaft, nodeId, network } = this.#options;
    const progress = new Map(multiRaft.metaReplica.raft.progress().map((entry) => [entry.id, entry]));
    return multiRaft.membership.ids
      .filter((id) => id !== nodeId)
      .map((id) => {
        const peerError = multiRaft.peers.get(id)?.error ?? null;
        const peerProgress = progress.get(id);
        const slowRoundTripMs = multiRaft.links.slowRoundTripMs(id);
        return {
          id,
          address: multiRaft.membership.addressOf(id),
          connected: network.connected(id),
          directoryId: multiRaft.membership.directoryIdOf(id) ?? null,
          ...(slowRoundTripMs === undefined ? {} : { slowRoundTripMs }),
          ...(peerError === null ? {} : peerErrorFields(peerError)),
          ...(peerProgress === undefined
            ? {}
            : {
                match: peerProgress.match,
                replicationState: peerProgress.state,
                // True if the peer lags so far that the leader no longer keeps log entries for it.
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
  async #fetchStatusWithClockSkew(id: ReplicaId, timeoutMs: number): Promise<NodeStatus> {
    const { vitals } = this.#options;
    // The local `vitals.timeMs` is a getter that reads the wall clock on each access.
    const sentAtMs = vitals?.timeMs ?? 0;
    const status = await this.#fetchStatus(id, timeoutMs);
    const peerTimeMs = status.vitals?.timeMs;
    if (vitals === undefined || peerTimeMs === undefined) return status;
    return { ...status, clockAheadMs: peerTimeMs - Math.min(Math.max(peerTimeMs, sentAtMs), vitals.timeMs) };
  }

  #fetchStatus(id: ReplicaId, timeoutMs: number): Promise<NodeStatus> {
    const { multiRaft, network } = this.#options;
    const unreachableStatus = unreachableNodeStatus(
      id,
      multiRaft.clientAddressOf(id),
      multiRaft.membership.addressOf(id),
    );
    return new Promise((resolve) => {
      const reply = (frame: Uint8Array): void =>
        resolve(frame[0] === FRAME.statusReply ? decodeNodeStatus(frame, unreachableStatus) : unreachableStatus);
      // The status shows what this node reaches directly, so the request must not go through a relay.
      const isSent =
        network.connected(id) &&
        this.#sendToPeer(
          // The zeros are placeholders: `#sendToPeer` sends its own request id and `timeoutMs`.
          encodeFrame(FRAME.status, multiRaft.metaReplica.groupId, /* requestId */ 0, /* deadlineMs */ 0, EMPTY_BYTES),
          { alive: true, reply },
          id,
          timeoutMs,
        );
      if (!isSent) resolve(unreachableStatus);
    });
  }
}

/** Reports a network error as `unreachable`, and a handshake that either node rejected as `refused`. */
function peerErrorFields({ source, code, reason }: PeerError): Pick<PeerStatus, 'refused' | 'unreachable'> {
  return source === 'network' ? { unreachable: reason } : { refused: `${code}: ${reason}` };
}

function decodeNodeStatus(frame: Uint8Array, fallback: NodeStatus): NodeStatus {
  try {
    return (JSON.parse(decodeStatusReply(frameBody(frame))) as NodeStatus | null) ?? fallback;
  } catch {
    return fallback;
  }
}
