import { highestOf } from '../../base/feature-level.js';
import { decodeStatusReply } from '../../proto/control-frames.js';
import { FRAME, frameBody, encodeFrame } from '../../proto/frame.js';
import { confStateOf } from '../../proto/group-conf.js';
import { effectiveSplitLimits } from '../../proto/splitting.js';
import type { ReplicaId } from '../../raft/messages.js';
import { worstOf } from '../../tls/status.js';
import type { PeerError } from '../../transport/trouble.js';
import type { Requester } from '../requester.js';
import type { KvServiceOptions } from '../service-options.js';
import { shardList, shardsHere } from './shard-list.js';
import { type ClusterStatus, type PeerStatus, type NodeRole, type ReplicaStatus, unreachable } from './status.js';

const NOTHING = new Uint8Array(0);

type OfShards = () => Pick<ReplicaStatus, 'blockedSplits' | 'blockedTransactions'>;

/** Sends a request to a peer. Returns false if the peer is unreachable. */
export type Ask = (frame: Uint8Array, from: Requester, to: ReplicaId, deadlineMs: number) => boolean;

/** Builds this node's status, and collects the status of its peers. */
export class StatusBoard {
  /** Returns the fields that a listener adds to the status. */
  more: () => object = () => ({});
  readonly #o: KvServiceOptions;
  readonly #ask: Ask;
  readonly #ofShards: OfShards;
  #failed = false;
  #down = false;
  #asking: { readonly by: number; readonly answer: Promise<ClusterStatus> } | null = null;

  constructor(options: KvServiceOptions, ofShards: OfShards, ask: Ask) {
    this.#ofShards = ofShards;
    this.#o = options;
    this.#ask = ask;
  }

  onFailed(): void {
    this.#failed = true;
  }

  /** Called when the storage engine can no longer be queried. */
  onDown(): void {
    this.#down = true;
  }

  get role(): NodeRole {
    const { host } = this.#o;
    if (this.#failed) return 'failed';
    const { membershipState } = host;
    if (membershipState !== 'member') return membershipState === 'stranger' ? 'unknown' : membershipState;
    return host.group.raft.role;
  }

  own(): ReplicaStatus {
    const { host, machine, replica, version } = this.#o;
    const { raft, applier } = host.group;
    const { logBytes, storeBytes, diskFull } = host.progress;
    const snapshot = this.#down ? null : host.snapshots.latest;
    const { statusNote } = host;
    const problem = statusNote === '' ? {} : { problem: statusNote };
    return {
      id: replica,
      address: host.clientAddressOf(replica),
      reachable: true,
      role: this.role,
      peerAddress: host.membership.addressOf(replica),
      term: raft.term,
      leader: raft.leader,
      commitIndex: raft.commit,
      appliedIndex: applier.applied,
      lastIndex: raft.lastIndex,
      firstIndex: raft.firstIndex,
      revision: this.#down ? 0 : machine.revision(host.group.id),
      logBytes,
      storeBytes,
      snapshotBytes: snapshot?.bytes ?? 0,
      snapshotIndex: snapshot?.index ?? 0,
      installing: host.groups.some((group) => group.raft.installing),
      diskFull,
      ...(this.#down ? { shardsHeld: 0, shardsLed: 0, shardsBehind: 0 } : shardsHere(host, machine)),
      uid: host.membership.uid,
      version,
      featureLevelMax: highestOf(host.membership.build.levels).number,
      ...problem,
      ...worstOf(this.#o.certificates),
      ...(this.#o.users.auth && { auth: true }),
      ...this.more(),
      peers: this.#peers(),
    };
  }

  /** Returns the local status plus vital signs and shard problems, as it appears in the cluster status. */
  measured(): ReplicaStatus {
    const vitals = this.#down ? undefined : this.#o.vitals?.read();
    const { blockedSplits = [], blockedTransactions = [] } = this.#down ? {} : this.#ofShards();
    return {
      ...this.own(),
      ...(blockedSplits.length > 0 && { blockedSplits }),
      ...(blockedTransactions.length > 0 && { blockedTransactions }),
      ...(vitals && { vitals }),
    };
  }

  /**
   * Returns the cluster status. Concurrent callers share one collection, unless it could finish after the caller's
   * timeout.
   */
  cluster(timeoutMs: number): Promise<ClusterStatus> {
    const by = this.#o.clock.now() + timeoutMs;
    if (this.#asking === null || this.#asking.by > by) {
      const asking = { by, answer: this.#askAll(timeoutMs) };
      this.#asking = asking;
      void asking.answer.finally(() => {
        if (this.#asking === asking) this.#asking = null;
      });
    }
    return this.#asking.answer;
  }

  /** Returns the status of every node, sorted by node id. */
  async replicas(timeoutMs: number): Promise<ReplicaStatus[]> {
    const { host, replica } = this.#o;
    const others = host.membership.ids.filter((id) => id !== replica);
    const replies = await Promise.all(others.map((id) => this.#withClock(id, timeoutMs)));
    return [this.measured(), ...replies].sort((a, b) => a.id - b.id);
  }

  async #askAll(timeoutMs: number): Promise<ClusterStatus> {
    const { host, replica } = this.#o;
    const replicas = await this.replicas(timeoutMs);
    const { leader } = host.group.raft;
    const { clusterId, conf } = host.membership;
    const isSplit = host.shardMap.find(host.group.id)?.system === true;
    const shards = isSplit ? shardList(host.shardMap) : {};
    const { learners } = confStateOf(conf);
    return {
      clusterId,
      leader: leader === 0 ? null : leader,
      answeredBy: replica,
      featureLevel: conf.level.number,
      replicas,
      learners,
      ...shards,
      splitLimits: effectiveSplitLimits(conf.splitLimits),
    };
  }

  #peers(): PeerStatus[] {
    const { host, replica, network } = this.#o;
    const progress = new Map(host.group.raft.progress().map((p) => [p.id, p]));
    return host.membership.ids
      .filter((id) => id !== replica)
      .map((id) => {
        const trouble = host.peers.get(id)?.error ?? null;
        const seen = progress.get(id);
        return {
          id,
          address: host.membership.addressOf(id),
          connected: network.connected(id),
          uid: host.membership.uidOf(id) ?? null,
          ...(trouble === null ? {} : troubleWith(trouble)),
          ...(seen === undefined ? {} : { match: seen.match, replicationState: seen.state, beyondRetention: seen.outrun }),
        };
      });
  }

  /**
   * Fetches a peer's status, and estimates its clock skew. The peer read its clock between request and response, so
   * only the distance from that interval counts as skew. Network delay therefore causes no false alarm.
   */
  async #withClock(id: ReplicaId, timeoutMs: number): Promise<ReplicaStatus> {
    const { vitals } = this.#o;
    const askedMs = vitals?.timeMs ?? 0;
    const status = await this.#statusOf(id, timeoutMs);
    const itsMs = status.vitals?.timeMs;
    if (vitals === undefined || itsMs === undefined) return status;
    return { ...status, clockAheadMs: itsMs - Math.min(Math.max(itsMs, askedMs), vitals.timeMs) };
  }

  #statusOf(id: ReplicaId, timeoutMs: number): Promise<ReplicaStatus> {
    const { host } = this.#o;
    const silent = unreachable(id, host.clientAddressOf(id), host.membership.addressOf(id));
    return new Promise((resolve) => {
      const reply = (frame: Uint8Array): void => resolve(frame[0] === FRAME.statusReply ? read(frame, silent) : silent);
      const asked = this.#ask(
        encodeFrame(FRAME.status, host.group.id, 0, 0, NOTHING),
        { alive: true, reply },
        id,
        timeoutMs,
      );
      if (!asked) resolve(silent);
    });
  }
}

function troubleWith({ source, code, reason }: PeerError): Pick<PeerStatus, 'refused' | 'unreachable'> {
  return source === 'network' ? { unreachable: reason } : { refused: `${code}: ${reason}` };
}

function read(frame: Uint8Array, otherwise: ReplicaStatus): ReplicaStatus {
  try {
    return (JSON.parse(decodeStatusReply(frameBody(frame))) as ReplicaStatus | null) ?? otherwise;
  } catch {
    return otherwise;
  }
}
