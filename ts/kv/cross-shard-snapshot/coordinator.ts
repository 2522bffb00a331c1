// Cross-shard snapshots: point-in-time views of several shards, made of one RocksDB read snapshot per shard. Any node
// can coordinate one, for its clients or for a backup. The coordinator runs these steps on the leaders of all shards:
//
// 1. Probe: check that the shard is available (discover.ts).
// 2. Pin: pause all writes (the write barrier), and pin a read snapshot.
// 3. Validate: resume writes, and check that the log has not grown and the leader has not changed.
// 4. Resolve: add the writes of cross-shard transactions that were committed, but had not reached their locked keys.
//
// No step waits for a transaction or aborts one, so a snapshot takes a bounded number of round trips.
//
// participant.ts implements the steps. handler.ts handles request frames and tracks which client holds which snapshot.
import { EraftError } from '../../base/errors.js';
import {
  type CrossShardSnapshot,
  compareByFirstKey,
  decodeStepReply,
  encodeCrossShardSnapshotRequest,
  type PinnedShard,
  type ShardLock,
  type SnapshotStep,
  type StepReply,
} from '../../proto/cross-shard-snapshot.js';
import { FRAME } from '../../proto/frame.js';
import { decodeTxnPayloadHeader, PAYLOAD_HEADER_BYTES } from '../../proto/txn.js';
import type { KvContext } from '../context.js';
import type { Requester } from '../requester.js';
import { awaitResponse } from '../responses.js';
import { discoverShards, findOtherCoordinators, type SnapshotPlan, type SnapshotScope } from './discover.js';
import { BARRIER_TIMEOUT_MS, PIN_TIMEOUT_MS, type SnapshotParticipant } from './participant.js';

/** The bounds of the exponential backoff between attempts. */
const RETRY_MS_MIN = 10;
const RETRY_MS_MAX = 500;
/**
 * Taking a snapshot pauses writes. After each pause, a coordinator waits for `COOLDOWN_FACTOR` × the pause's duration ×
 * the number of nodes that have recently coordinated snapshots. Writes are thus paused for less than half of the time.
 */
const COOLDOWN_FACTOR = 2;
/** The longest cooldown equals the longest time for which one snapshot can pause writes. */
const COOLDOWN_MS_MAX = BARRIER_TIMEOUT_MS;
/** The smallest snapshot id. In a scan request, 0 means "no snapshot" and 1 means "open a new one". */
const ID_MIN = 2;

/** Sends a request to a peer, whose response goes to `requester`. Returns false if the peer is unreachable. */
export type SendToPeer = (frame: Uint8Array, requester: Requester, to: number, deadlineMs: number) => boolean;

/** A caller that is waiting for the next snapshot. */
interface SnapshotRequest {
  readonly plan: SnapshotPlan;
  readonly isWanted: () => boolean;
  readonly resolve: (id: number) => void;
  readonly reject: (error: unknown) => void;
}

interface OpenSnapshot {
  /** The node that holds each group's read snapshot. */
  readonly nodeByGroup: ReadonlyMap<number, number>;
  refCount: number;
  renewedAt: number;
}

export class SnapshotCoordinator {
  readonly #context: KvContext;
  readonly #participant: SnapshotParticipant;
  readonly #sendToPeer: SendToPeer;
  readonly #openSnapshots = new Map<number, OpenSnapshot>();
  #queue: SnapshotRequest[] = [];
  /**
   * The number of nodes that have recently coordinated snapshots, including this one: the highest count that a shard's
   * leader reported for the last snapshot.
   */
  #coordinatorCount = 1;
  /** The end of the cooldown after the last snapshot. */
  #nextSnapshotAt = 0;
  #isRunning = false;
  #closeError: EraftError | null = null;

  constructor(context: KvContext, participant: SnapshotParticipant, sendToPeer: SendToPeer) {
    this.#context = context;
    this.#participant = participant;
    this.#sendToPeer = sendToPeer;
  }

  /**
   * Takes a snapshot of the shards that cover `scope`, as of some instant during this call. The caller must `release`
   * it.
   *
   * @param isWanted - Called before each retry. Returns false to give up.
   * @param onWaitingFor - Called with a shard that has not responded to its probe yet, and with zero once all have.
   * @param otherGroups - Called before each attempt. Returns further groups to pin at the same instant.
   */
  async acquire(
    scope: SnapshotScope,
    isWanted: () => boolean,
    onWaitingFor: (group: number) => void,
    otherGroups: () => readonly number[] = () => [],
  ): Promise<CrossShardSnapshot & SnapshotPlan> {
    for (let waitMs = RETRY_MS_MIN; ; waitMs = Math.min(2 * waitMs, RETRY_MS_MAX)) {
      try {
        const plan = await discoverShards(this.#context, scope, otherGroups(), onWaitingFor);
        onWaitingFor(0);
        const id = (await this.#tryWithoutBarrier(plan)) ?? (await this.#enqueue(plan, isWanted));
        return { id, ...plan };
      } catch (error) {
        if (this.#closeError !== null) throw this.#closeError;
        // ERAFT_FRAME_TOO_LARGE means that the list of shards does not fit in a message, so a retry cannot help.
        if (!EraftError.is(error) || error.code === 'ERAFT_FRAME_TOO_LARGE' || !isWanted()) throw error;
      }
      await this.#sleep(waitMs);
    }
  }

  /** Drops the snapshot on all of its nodes once every caller that shares it has released it. */
  release(id: number): void {
    const snapshot = this.#openSnapshots.get(id);
    if (snapshot === undefined || --snapshot.refCount > 0) return;
    this.#openSnapshots.delete(id);
    this.#broadcast(snapshot.nodeByGroup.values(), { type: 'drop', id });
  }

  /** Returns the node that holds the read snapshot of `group` in the snapshot `id`. */
  nodeOf(id: number, group: number): number | undefined {
    return this.#openSnapshots.get(id)?.nodeByGroup.get(group);
  }

  /**
   * Renews open snapshots on their nodes, which otherwise drop them after `PIN_TIMEOUT_MS`. A backup may reach a shard
   * only hours after the snapshot was taken.
   */
  tick(now: number): void {
    for (const [id, snapshot] of this.#openSnapshots) {
      if (now - snapshot.renewedAt < PIN_TIMEOUT_MS / 10) continue;
      snapshot.renewedAt = now;
      this.#broadcast(snapshot.nodeByGroup.values(), { type: 'renew', id });
    }
  }

  close(error: EraftError): void {
    this.#closeError = error;
    for (const { reject } of this.#queue.splice(0)) reject(error);
  }

  // Pins a single shard without pausing its writes, and returns the snapshot's id. Returns undefined if the plan has
  // several groups, or a key that may be read is locked.
  //
  // SAFETY: a snapshot of one shard needs no write barrier.
  // Claim:   it is a linearizable read of the shard, and shows all or none of each transaction's writes to the
  //          keys that are read.
  // Why:     the probe was a linearizable read, and the pinned state is at least as new. A transaction holds a lock in
  //          the shard from before its commit until its last write is applied there, and the pinned state has no lock
  //          on those keys.
  // Tested:  test/scenarios/shards/snapshots-beside-transactions.test.ts
  async #tryWithoutBarrier({ shards, nodeByGroup, mayRead }: SnapshotPlan): Promise<number | undefined> {
    const [shard] = shards;
    if (shard === undefined || nodeByGroup.size > 1) return undefined;
    const id = this.#generateId();
    try {
      const { locks } = await this.#runStep(shard.node, { type: 'pinAlone', id, shards });
      if (locks.some(mayRead)) return undefined;
      this.#openSnapshots.set(id, { nodeByGroup, refCount: 1, renewedAt: this.#context.clock.now() });
      return id;
    } finally {
      if (!this.#openSnapshots.has(id)) this.#broadcast([shard.node], { type: 'drop', id });
    }
  }

  #enqueue(plan: SnapshotPlan, isWanted: () => boolean): Promise<number> {
    return new Promise((resolve, reject) => {
      this.#queue.push({ plan, isWanted, resolve, reject });
      if (!this.#isRunning) void this.#processQueue();
    });
  }

  /** Creates one snapshot at a time. All requests that were queued before it starts share it. */
  async #processQueue(): Promise<void> {
    const { clock } = this.#context;
    this.#isRunning = true;
    while (this.#queue.length > 0) {
      const requests: SnapshotRequest[] = [];
      for (const request of this.#queue.splice(0)) {
        if (request.isWanted()) requests.push(request);
        else request.reject(new EraftError('ERAFT_READ_TIMEOUT', 'timed out while waiting for a cross-shard snapshot'));
      }
      try {
        const id = await this.#createSnapshot(mergePlans(requests), requests.length);
        for (const { resolve } of requests) resolve(id);
      } catch (error) {
        // Also fail the newly queued requests, so that they repeat discovery: a shard may have failed since their
        // probes.
        for (const { reject } of [...requests, ...this.#queue.splice(0)]) reject(error);
      }
      await this.#sleep(Math.max(0, this.#nextSnapshotAt - clock.now()));
    }
    this.#isRunning = false;
  }

  // Runs the pin, validate and resolve steps, and returns the snapshot's id. `refCount` is the number of callers that
  // share it.
  //
  // SAFETY: the read snapshots show the store at a single instant, between the last pin and the first validation.
  // Claim:   at that instant each read snapshot contains all that its shard has committed, and no transaction is
  //          visible in one read snapshot but missing from another.
  // Why:     a read snapshot covers its leader's whole log. After that instant the leader checks that its log has not
  //          grown, and a quorum confirms that there was no other leader. So no reader, watcher or follower can have
  //          seen newer data. No key has expired either, because only log entries advance the expiry clock. A
  //          transaction commits in its coordinator's log, and keeps the keys of other shards locked until its writes
  //          are applied there. The coordinator of each lock is pinned at the same instant, and keeps the lock's write
  //          set as long as the lock exists. That write set thus holds exactly the committed writes that the locked
  //          keys lack, and the resolve step adds them. Only locks on keys that no caller reads are left out.
  // Assumes: validation starts only after all groups are pinned. Clocks do not matter: a write barrier that times out
  //          early invalidates the snapshot.
  // Tested:  cross-shard-snapshots.test.ts and snapshots-beside-transactions.test.ts in test/scenarios/shards
  async #createSnapshot(plan: SnapshotPlan, refCount: number): Promise<number> {
    const id = this.#generateId();
    const nodeByGroup = new Map(plan.nodeByGroup);
    try {
      const locks = await this.#pinAll(id, plan, nodeByGroup);
      const validation = this.#validate(id, nodeByGroup);
      await Promise.all([validation, ...locks.map((lock) => this.#resolveLock(id, lock, nodeByGroup))]);
    } catch (error) {
      this.#broadcast(nodeByGroup.values(), { type: 'drop', id });
      throw error;
    }
    if (refCount > 0) this.#openSnapshots.set(id, { nodeByGroup, refCount, renewedAt: this.#context.clock.now() });
    return id;
  }

  /**
   * Pins the groups, and returns the locks on keys that may be read. If a lock has a coordinator that the probes did
   * not find, pins that group too and adds it to `nodeByGroup`. Its own keys are not read, so its locks do not matter.
   */
  async #pinAll(id: number, { shards, mayRead }: SnapshotPlan, nodeByGroup: Map<number, number>): Promise<ShardLock[]> {
    const { clock } = this.#context;
    const pin = (nodes: ReadonlyMap<number, number>, shardsToRead: readonly PinnedShard[]): Promise<StepReply[]> =>
      this.#runOnNodes(nodes, (node, groups) => ({
        type: 'pin',
        id,
        groups,
        shards: shardsToRead.filter((shard) => shard.node === node),
      }));
    const startedAt = clock.now();
    try {
      const replies = await pin(nodeByGroup, shards);
      this.#coordinatorCount = Math.max(1, ...replies.map(({ activeCoordinators }) => activeCoordinators));
      const locks = replies.flatMap((reply) => reply.locks).filter(mayRead);
      const coordinators = await findOtherCoordinators(this.#context, locks, nodeByGroup);
      for (const [group, node] of coordinators) nodeByGroup.set(group, node);
      await pin(coordinators, []);
      return locks;
    } finally {
      const cooldownMs = (clock.now() - startedAt) * COOLDOWN_FACTOR * this.#coordinatorCount;
      this.#nextSnapshotAt = clock.now() + Math.min(cooldownMs, COOLDOWN_MS_MAX);
    }
  }

  async #validate(id: number, nodeByGroup: ReadonlyMap<number, number>): Promise<void> {
    await this.#runOnNodes(nodeByGroup, (_, groups) => ({ type: 'validate', id, groupCount: groups.length }));
  }

  /** Copies the lock's write set from its coordinator's read snapshot to its shard's, one chunk at a time. */
  async #resolveLock(id: number, lock: ShardLock, nodeByGroup: ReadonlyMap<number, number>): Promise<void> {
    const [from = 0, to = 0] = [nodeByGroup.get(lock.coordinator), nodeByGroup.get(lock.group)];
    for (let chunkIndex = 0, hasMore = true; hasMore; chunkIndex++) {
      const { chunk = '' } = await this.#runStep(from, { type: 'fetch', id, lock, chunkIndex });
      const payload = Buffer.from(chunk, 'base64');
      hasMore = decodeTxnPayloadHeader(payload).count > 0;
      // A transaction that has not committed has no writes.
      if (payload.length > PAYLOAD_HEADER_BYTES)
        await this.#runStep(to, { type: 'resolve', id, group: lock.group, chunk });
    }
  }

  #generateId(): number {
    return ID_MIN + Math.floor(this.#context.random() * (Number.MAX_SAFE_INTEGER - ID_MIN));
  }

  /** Runs a step on each of the nodes in parallel. `stepFor` receives a node and its groups. */
  #runOnNodes(
    nodeByGroup: ReadonlyMap<number, number>,
    stepFor: (node: number, groups: number[]) => SnapshotStep,
  ): Promise<StepReply[]> {
    const groupsOn = (node: number): number[] =>
      [...nodeByGroup.keys()].filter((group) => nodeByGroup.get(group) === node);
    return Promise.all(
      [...new Set(nodeByGroup.values())].map((node) => this.#runStep(node, stepFor(node, groupsOn(node)))),
    );
  }

  async #runStep(node: number, step: SnapshotStep): Promise<StepReply> {
    if (this.#closeError !== null) throw this.#closeError;
    // `membership.id` is this node's id.
    if (node === this.#context.multiRaft.membership.id) return await this.#participant.runStep(step, node);
    const send = (requester: Requester): void => {
      if (!this.#sendToPeer(encodeCrossShardSnapshotRequest(step), requester, node, BARRIER_TIMEOUT_MS))
        throw new EraftError(
          'ERAFT_UNAVAILABLE',
          `cannot take a cross-shard snapshot: node ${node}, which leads one of the shards, is unreachable`,
        );
    };
    return await awaitResponse(send, FRAME.crossShardSnapshotReply, decodeStepReply);
  }

  /**
   * Sends a `drop` or `renew` step without waiting for responses. A node that misses it drops the snapshot after a
   * timeout.
   */
  #broadcast(nodes: Iterable<number>, step: SnapshotStep): void {
    for (const node of new Set(nodes)) this.#runStep(node, step).catch(() => undefined);
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#context.clock.after(Math.ceil(ms), resolve));
  }
}

/**
 * Returns the union of the requests' plans.
 *
 * @throws EraftError if two requests disagree on a group's leader or range.
 */
function mergePlans(requests: readonly SnapshotRequest[]): SnapshotPlan {
  const shardByGroup = new Map<number, PinnedShard>();
  const nodeByGroup = new Map<number, number>();
  const changedError = (group: number): EraftError =>
    new EraftError('ERAFT_UNAVAILABLE', `shard ${group} has split or changed its leader`);
  for (const { plan } of requests) {
    for (const shard of plan.shards) {
      // A shard's first key never changes, so a split shows only in `end`.
      if ((shardByGroup.get(shard.group) ?? shard).end !== shard.end) throw changedError(shard.group);
      shardByGroup.set(shard.group, shard);
    }
    for (const [group, node] of plan.nodeByGroup) {
      if ((nodeByGroup.get(group) ?? node) !== node) throw changedError(group);
      nodeByGroup.set(group, node);
    }
  }
  const mayRead = (lock: ShardLock): boolean => requests.some(({ plan }) => plan.mayRead(lock));
  return { shards: [...shardByGroup.values()].sort(compareByFirstKey), nodeByGroup, mayRead };
}
