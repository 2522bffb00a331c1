import type { Clock, Random } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { type Build, toBuildInfo } from '../../base/feature-level.js';
import type { Labels } from '../../base/labels.js';
import { LIMITS } from '../../base/limits.js';
import type { Logger } from '../../base/logger.js';
import { META_GROUP } from '../../proto/frame.js';
import { decodeGroupConf, type GroupConf } from '../../proto/group-conf.js';
import type { PeerHello } from '../../proto/peer-hello.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { Storage } from '../../storage/index.js';
import { tryParseHostPort } from '../../transport/address.js';
import { validateHello } from '../../transport/handshake.js';
import type { Network } from '../../transport/network.js';
import type { PeerError, Refusal } from '../../transport/peer-error.js';
import type { PeerTable } from '../peers/peer-table.js';
import { emptyRecovery } from '../raft-recovery.js';
import type { Replica, ReplicaInit } from '../replica.js';
import { Incarnations } from './incarnations.js';
import { Membership, type MembershipState } from './membership.js';
import { MembershipPersistence } from './persistence.js';
import { MembershipWarnings } from './warnings.js';

/**
 * How long a node waits before it bootstraps a single-node cluster, in case it is a member of an existing cluster whose
 * disk was wiped. Slightly longer than the longest interval at which members redial a disconnected node.
 */
const BOOTSTRAP_WAIT_MS = 4_000;
/** The delay before a write that failed on a full disk is retried. */
const WRITE_RETRY_MS = 1_000;

export interface AdmissionOptions {
  readonly nodeId: ReplicaId;
  /** The id and peer address of each node of the initial cluster. This node's address is '' if it has none. */
  readonly initialCluster: ReadonlyMap<ReplicaId, string>;
  /** The configuration, and its log index, that this node received when it joined a running cluster. */
  readonly joined?: { readonly conf: GroupConf; readonly index: number } | undefined;
  readonly storage: Pick<
    Storage,
    'log' | 'stateMachine' | 'identity' | 'incarnations' | 'recoveredGroups' | 'markInitialized'
  >;
  readonly network: Network;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly clientAddress: string;
  readonly labels: Labels;
  readonly peerTable: PeerTable;
  readonly createReplica: (init: ReplicaInit) => Replica;
  /** Called when this node gains or loses the right to vote and acknowledge entries. */
  readonly onMembershipStateChange: (admission: Admission) => void;
  /** The version of this software, and the feature levels that it supports. */
  readonly build: Build;
}

/**
 * Decides whether this node may participate in the cluster, and which peers it accepts.
 *
 * It compares the peers' hellos with the directory ids on this disk and with the meta group's membership, and thus
 * detects a disk that was wiped or copied. An uninitialized node is *admitted* once the cluster has recorded its
 * directory id.
 */
export class Admission {
  readonly membership: Membership;
  /** The local replica of the meta group. This class persists its configurations. */
  readonly metaReplica: Replica;
  readonly #peerTable: PeerTable;
  /** The address at which this node serves clients. */
  clientAddress: string;
  readonly #options: AdmissionOptions;
  /** The addresses of connected nodes that joined after the latest configuration known here. */
  readonly #recentlyJoined = new Map<ReplicaId, readonly string[]>();
  readonly #startedAt: number;
  readonly #incarnations: Incarnations;
  readonly #persistence: MembershipPersistence;
  readonly #warnings: MembershipWarnings;
  /** Set while another process runs with a copy of this data directory. */
  #duplicateNodeWarning: string | undefined;
  /** True once a peer has shown that this node was a member of its cluster before the disk was wiped. */
  #hasFoundFormerCluster = false;
  /** The earliest time for the next `#tryMarkInitialized`, if the last one failed on a full disk. */
  #retryWriteAt: number | undefined;

  constructor(options: AdmissionOptions) {
    this.#options = options;
    this.clientAddress = options.clientAddress;
    this.#startedAt = options.clock.now();
    this.#peerTable = options.peerTable;
    const { nodeId, initialCluster, joined, storage, build } = options;
    const recovered = storage.recoveredGroups().find(({ group }) => group === META_GROUP) ?? emptyRecovery(META_GROUP);
    this.#incarnations = new Incarnations(storage.incarnations);
    const { directoryId, uninitialized: isUninitialized, candidateClusterId: clusterIdCandidate } = storage.identity;
    const joinResult = recovered.conf === undefined ? joined : undefined;
    this.membership = new Membership({
      id: nodeId,
      directoryId,
      isUninitialized,
      clusterIdCandidate,
      build,
      savedConf: recovered.conf,
      initialNodeIds: [...initialCluster.keys()],
      addresses: initialCluster,
      joined: joinResult?.conf,
      index: joinResult?.index ?? recovered.confIndex,
    });
    this.membership.clusterId = storage.stateMachine.clusterId(META_GROUP);
    this.#persistence = new MembershipPersistence(storage.log, this.membership);
    this.#warnings = new MembershipWarnings(this.membership, options.peerTable, options.logger);
    this.metaReplica = options.createReplica({
      groupId: META_GROUP,
      recovery: recovered,
      membership: this.membership,
      onConfCommitted: (corrected) => this.#onConfCommitted(corrected),
      confForSnapshot: (conf) => this.#confForSnapshot(conf),
      onSnapshotConfSaved: (index, conf) => this.#onSnapshotConfSaved(index, conf),
    });
  }

  /** True while the cluster id or a saved configuration waits for the log or the disk. */
  get needsControlTurns(): boolean {
    return this.membership.clusterId === undefined || this.#persistence.isSaving;
  }

  /** True if this node votes, campaigns and acknowledges entries. */
  get isParticipating(): boolean {
    return this.isAdmitted && this.#duplicateNodeWarning === undefined;
  }

  /**
   * True if this node's Raft timers run. Unlike `isParticipating`, it stays true while a duplicate of this node is
   * running, so that this node, if it leads, notices the missing responses and steps down.
   */
  get isAdmitted(): boolean {
    const { state: membershipState } = this.membership;
    // A removed leader keeps running until it has transferred leadership.
    return membershipState === 'member' || (membershipState === 'removed' && this.metaReplica.role === 'leader');
  }

  /**
   * The membership state to report to the operator. A node that was removed while disconnected never receives the entry
   * that removes it, and learns of it only when its peers refuse it. Those refusals are unauthenticated, so they affect
   * only this report.
   */
  get membershipState(): MembershipState {
    const { state: membershipState } = this.membership;
    return membershipState === 'member' && this.#isRejectedByPeers ? 'removed' : membershipState;
  }

  /** True if most of the other members refuse this node as a non-member. */
  get #isRejectedByPeers(): boolean {
    const others = this.membership.ids.filter((peer) => peer !== this.#options.nodeId);
    return 2 * others.filter((peer) => this.#peerTable.isRejectedBy(peer)).length > others.length;
  }

  /** The most important membership warning for the operator, or undefined. */
  get warning(): string | undefined {
    return this.#warnings.mostImportant(this.#duplicateNodeWarning, this.#isRejectedByPeers);
  }

  // SAFETY: the cluster id.
  // Claim:   a cluster keeps one id for its lifetime, and no other cluster has the same id.
  // Why:     each no-op entry of the meta group carries 16 random bytes from its leader. The state machine stores those
  //          of the first one in the log, which is the first entry ever committed. All nodes therefore agree, also
  //          after crashes and snapshots. A cluster restored from a backup takes the bytes of its own first leader.
  // Assumes: the id is not revealed before that entry is applied, and only committed entries are applied.
  // Tested:  test/unit/kv/cluster-id.test.ts
  /** Reads the cluster id from the state machine, unless it is already known. */
  loadClusterId(): void {
    const { membership } = this;
    if (membership.clusterId !== undefined) return;
    membership.clusterId = this.#options.storage.stateMachine.clusterId(META_GROUP);
    if (membership.clusterId === undefined) return;
    this.#options.logger.info('learned the cluster id', { node: this.#options.nodeId, cluster: membership.clusterId });
    this.#options.network.announce();
  }

  /**
   * Called when a configuration of the meta group commits.
   * @param correctedPeers - The peers whose directory id in the configuration differs from the one that this node had
   *   recorded.
   */
  #onConfCommitted(correctedPeers: readonly ReplicaId[]): void {
    this.#persistence.saveMembers();
    for (const id of correctedPeers) this.#options.network.disconnect(id);
    this.syncPeers();
    const { state: membershipState } = this.membership;
    if (membershipState === 'removed') {
      this.#warnings.onRemoved();
      this.#options.onMembershipStateChange(this);
    } else if (membershipState === 'identityMismatch')
      this.#onIdentityMismatch('the committed membership records a different directory id for this node');
  }

  /**
   * Connects the network to the members and recently joined nodes only, and disconnects peers that are too old for the
   * feature level.
   */
  syncPeers(): void {
    const { membership } = this;
    const membersChanged = this.#warnings.logChanges();
    for (const id of this.#peerTable.tooOldFor(membership.conf.level)) this.#options.network.disconnect(id);
    const peers = new Map(membership.ids.map((id) => [id, membership.addressesOf(id)]));
    peers.delete(membership.id);
    for (const [id, addresses] of this.#recentlyJoined) {
      if (id > membership.highestNodeId) peers.set(id, addresses);
      else this.#recentlyJoined.delete(id);
    }
    this.#options.network.setPeers(peers);
    if (membersChanged) this.#options.network.announce();
  }

  /**
   * Returns the encoded configuration to persist with a snapshot: the snapshot's `conf`, merged with what this node
   * knows about the members. Without a `conf`, returns this node's own configuration.
   */
  #confForSnapshot(conf: Uint8Array | undefined): Uint8Array {
    return conf === undefined
      ? this.membership.encode()
      : this.membership.encodeWithSnapshotConf(decodeGroupConf(conf));
  }

  /** Called when `bytes`, the result of `confForSnapshot`, is durable as the configuration at `index`. */
  #onSnapshotConfSaved(index: number, bytes: Uint8Array): void {
    this.membership.adoptSnapshotConf(decodeGroupConf(bytes), index);
    this.syncPeers();
    if (this.membership.onSaved(bytes)) this.#options.network.announce();
  }

  /**
   * Called when the WAL is durable up to sequence number `walSeq`. Tells the peers if a directory id is newly durable.
   */
  onDurable(walSeq: number): void {
    if (!this.#persistence.onDurable(walSeq)) return;
    this.#options.network.announce();
    this.tryAdmit();
  }

  /**
   * Starts admission. A node that has just joined first persists the membership that it received, and participates
   * after that.
   */
  start(): void {
    if (this.membership.durableDirectoryIdOf(this.membership.id) === null && !this.membership.isInitialCluster)
      this.#persistence.saveMembers();
    this.syncPeers();
    this.tryAdmit();
  }

  // SAFETY: a cluster grew from a single node. That node's disk is wiped, and it restarts with its single-node options.
  // Claim:   it does not bootstrap a new cluster in place of its former one, provided that a member of that cluster is
  //          running.
  // Why:     the members keep dialling it, and their hellos name the directory id that they expect. The node waits
  //          `BOOTSTRAP_WAIT_MS` for such a hello before it bootstraps.
  // Assumes: a member can reach it in that time. Otherwise it looks like a new node, and only the `mustExist` option,
  //          which refuses an empty directory, protects it (docs/how-to/operate/add-remove-nodes.md).
  // Tested:  test/unit/kv/membership-races.test.ts
  /**
   * True if this node is about to bootstrap a single-node cluster, but may be a wiped member of a larger one. That is
   * possible only if it has a peer address, at which other nodes could have joined it.
   */
  get #mayHaveFormerCluster(): boolean {
    const { nodeId, initialCluster } = this.#options;
    const { state: membershipState, isInitialCluster } = this.membership;
    return (
      membershipState === 'uninitialized' &&
      isInitialCluster &&
      initialCluster.size === 1 &&
      initialCluster.get(nodeId) !== ''
    );
  }

  #checkForFormerCluster({ node, knownDirectoryId }: PeerHello): void {
    if (knownDirectoryId === null || knownDirectoryId === this.membership.directoryId) return;
    this.#hasFoundFormerCluster = true;
    this.membership.markIdentityMismatch();
    this.#onIdentityMismatch(`node ${node} belongs to a cluster that records a different data directory for this node`);
  }

  /**
   * Makes this node a member, if enough peers have recorded its directory id.
   * @throws EraftError if that cannot be persisted. In a cluster of several nodes, a full disk is retried instead.
   */
  tryAdmit(): void {
    const isStillWaiting =
      this.#mayHaveFormerCluster && this.#options.clock.now() - this.#startedAt < BOOTSTRAP_WAIT_MS;
    if (isStillWaiting || this.#hasFoundFormerCluster) return;
    if (!this.membership.mayBeAdmitted || !this.#tryMarkInitialized()) return;
    this.membership.admit();
    if (this.membership.ids.length > 1)
      this.#options.logger.info('this node was admitted to the cluster', { node: this.#options.nodeId });
    this.#options.network.announce();
    this.#options.onMembershipStateChange(this);
  }

  /** Called on each tick. Retries an admission that was delayed by a full disk or by the bootstrap wait. */
  retryAdmission(): void {
    if (this.#retryWriteAt !== undefined || this.#mayHaveFormerCluster) this.tryAdmit();
  }

  /**
   * Runs the synchronous durable write that completes an admission. Returns false if the disk is full, or was full less
   * than `WRITE_RETRY_MS` ago. The caller must then try again later.
   *
   * @throws EraftError if the write fails for another reason, or if the disk of a single-node cluster is full.
   */
  #tryMarkInitialized(): boolean {
    const { clock, storage } = this.#options;
    if (this.#retryWriteAt !== undefined && clock.now() < this.#retryWriteAt) return false;
    try {
      storage.markInitialized();
      this.#retryWriteAt = undefined;
      return true;
    } catch (error) {
      if (!EraftError.is(error) || error.code !== 'ERAFT_DISK_FULL' || this.membership.ids.length === 1) throw error;
      this.#retryWriteAt = clock.now() + WRITE_RETRY_MS;
      return false;
    }
  }

  forgetNodes(isRemoved: (id: number) => boolean): void {
    for (const component of [this.membership, this.#incarnations]) component.forgetNodes(isRemoved);
  }

  /** Returns this node's hello for peer `to`. Also records which incarnation the hello confirms to that peer. */
  hello(to: ReplicaId): PeerHello {
    const { nodeId, storage, labels, initialCluster } = this.#options;
    return {
      ...toBuildInfo(this.#options.build),
      bootstrapId: storage.identity.bootstrapId,
      cluster: this.membership.clusterId,
      node: nodeId,
      directoryId: this.membership.directoryId,
      to,
      clientAddress: this.clientAddress || undefined,
      labels,
      peerAddress: initialCluster.get(nodeId) || undefined,
      isUninitialized: this.membership.state !== 'member',
      knownDirectoryId: this.membership.durableDirectoryIdOf(to),
      knownIncarnation: this.#incarnations.incarnationOf(to, this.membership.durableDirectoryIdOf(to)),
      confirmedIncarnation: this.#incarnations.confirmFor(to),
      frameBytesMax: LIMITS.peerFrameBytesMax,
      incarnation: this.#incarnations.current,
    };
  }

  /**
   * Returns the reason to refuse the peer, or null if it is accepted.
   * @param dialled - The id of the node that this node dialled, or null for an incoming connection.
   */
  validateHello(peerHello: PeerHello, dialled: ReplicaId | null): Refusal | null {
    const { nodeId, storage } = this.#options;
    const { directoryId, clusterId, highestNodeId } = this.membership;
    // An equal bootstrap id means that the peer may be from this node's former cluster. This check comes before the
    // validation of node ids, because a wiped node may also have lost the id under which it had joined.
    if (this.#mayHaveFormerCluster && peerHello.bootstrapId === storage.identity.bootstrapId)
      this.#checkForFormerCluster(peerHello);
    const memberDirectoryId = (other: ReplicaId) => this.membership.directoryIdOf(other);
    const { bootstrapId } = storage.identity;
    // A leader requires the latest level in its log, even if uncommitted, because it sends that log to peers. Other
    // nodes require the committed one.
    const level = this.metaReplica.role === 'leader' ? this.metaReplica.level : this.membership.conf.level;
    return validateHello(
      { bootstrapId, clusterId, nodeId, directoryId, highestNodeId, level, memberDirectoryId },
      peerHello,
      dialled,
    );
  }

  /** Returns how the hello of an accepted peer shows that this directory is an older copy, if it does. */
  findRollback(hello: PeerHello): string | undefined {
    return this.#incarnations.findRollback(hello);
  }

  /** Processes the hello of an accepted peer that shows no rollback. */
  onHello(hello: PeerHello): void {
    const peerAddress = hello.peerAddress && tryParseHostPort(hello.peerAddress) ? hello.peerAddress : undefined;
    const peerHello = { ...hello, peerAddress };
    if (this.membership.directoryIdOf(peerHello.node) === undefined)
      this.#recentlyJoined.set(peerHello.node, peerAddress === undefined ? [] : [peerAddress]);
    this.#peerTable.onHello(peerHello);
    if (this.membership.onHello(peerHello)) this.#persistence.saveMembers();
    this.#incarnations.onHello(peerHello);
    if (this.#incarnations.needsNewHello(peerHello.node)) this.#options.network.announce();
    this.tryAdmit();
  }

  /** Called when a connection to a peer fails or is refused, and with null when that error is cleared. */
  onPeerError(id: ReplicaId, peerError: PeerError | null): void {
    const wasRejected = this.#isRejectedByPeers;
    this.#peerTable.setError(id, peerError);
    if (this.#isRejectedByPeers && !wasRejected)
      this.#options.logger.warn(this.#warnings.rejectedByPeersWarning, { event: 'removed' });
    this.#updateDuplicateNodeState();
    if (peerError === null) return;
    const { source, code, subjectNode, reason } = peerError;
    const logFields = { node: this.#options.nodeId, peer: id, code, reason };
    if (source === 'network') {
      this.#options.logger.info('a peer is unreachable', logFields);
      return;
    }
    this.#options.logger.error(source === 'local' ? 'refused a peer' : 'a peer refused this node', logFields);
    if (
      code !== 'ERAFT_IDENTITY_MISMATCH' ||
      subjectNode !== this.#options.nodeId ||
      this.membership.state !== 'uninitialized'
    )
      return;
    this.membership.markIdentityMismatch();
    this.#onIdentityMismatch(reason);
  }

  /** @param problem - Why the peer port is not listening, or undefined if it is. */
  onListenStatus(problem: string | undefined): void {
    this.#warnings.onListenStatus(problem);
  }

  // SAFETY: a data directory was copied, and the copy runs alongside the original.
  // Claim:   of two processes with one directory id, at most one keeps voting and acknowledging. Otherwise they could
  //          cast their one vote twice.
  // Why:     a process stops participating for as long as a peer reports that the other process is connected there.
  // Assumes: the reporting peer has completed the handshake, or else any process at its address could disable this
  //          node. Also assumes that both processes reach a common peer. Since that is not guaranteed, copies must
  //          never be run (docs/how-to/operate/backup.md).
  // Tested:  test/unit/kv/duplicate-node.test.ts
  #updateDuplicateNodeState(): void {
    const { duplicateNodeWarning } = this.#peerTable;
    if (duplicateNodeWarning === this.#duplicateNodeWarning) return;
    this.#duplicateNodeWarning = duplicateNodeWarning;
    this.#options.onMembershipStateChange(this);
  }

  #onIdentityMismatch(reason: string): void {
    this.#warnings.onIdentityMismatch(reason);
    this.#options.onMembershipStateChange(this);
  }
}

/** Returns a directory id: 16 random hexadecimal digits. Never zero, which stands for no id. */
export function randomId(random: Random): string {
  const half = (): string => (1 + Math.floor(random() * 0xffff_ffff)).toString(16).padStart(8, '0');
  return half() + half();
}
