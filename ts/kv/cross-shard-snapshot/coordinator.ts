// Cross-shard snapshots: point-in-time views of several shards, made of one RocksDB read snapshot per shard. Any node
// can coordinate one, for its clients or for a backup. The coordinator runs these steps on the leaders of all shards:
//
// 1. Probe: check that the shard is available (discover.ts).
// 2. Drain: stop granting locks to cross-shard transactions, and wait until the existing locks are resolved.
// 3. Pin: pause all writes (the write barrier), and pin a read snapshot.
// 4. Validate: check that the log has not grown and the leader has not changed, and resume writes.
//
// participant.ts implements the steps. handler.ts handles request frames and tracks which client holds which snapshot.
import { EraftError } from '../../base/errors.js';
import {
  type CrossShardSnapshot,
  compareByFirstKey,
  decodeCrossShardSnapshot,
  encodeCrossShardSnapshotRequest,
  type HexKeyRange,
  type PinnedShard,
  type SnapshotStep,
} from '../../proto/cross-shard-snapshot.js';
import { FRAME } from '../../proto/frame.js';
import type { KvContext } from '../context.js';
import type { Requester } from '../requester.js';
import { awaitResponse } from '../responses.js';
import { discoverShards } from './discover.js';
import { BARRIER_TIMEOUT_MS, PIN_TIMEOUT_MS, type SnapshotParticipant } from './participant.js';

/** The bounds of the exponential backoff between attempts. */
const RETRY_MS_MIN = 10;
const RETRY_MS_MAX = 500;
/**
 * Taking a snapshot pauses writes. To give writes time between snapshots, a coordinator waits after each one for
 * `COOLDOWN_FACTOR` × the snapshot's duration × the number of nodes that have recently coordinated snapshots.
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
  /** The shards to pin, each with its key range and its leader's node. */
  readonly shards: readonly PinnedShard[];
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
  #isRunning = false;
  #closeError: EraftError | null = null;

  constructor(context: KvContext, participant: SnapshotParticipant, sendToPeer: SendToPeer) {
    this.#context = context;
    this.#participant = participant;
    this.#sendToPeer = sendToPeer;
  }

  /**
   * Takes a snapshot of the shards that cover `ranges`, as of some instant during this call. The caller must `release`
   * it.
   *
   * @param isWanted - Called before each retry. Returns false to give up.
   * @param onWaitingFor - Called with a shard that has not responded to its probe yet, and with zero once all have.
   */
  async acquire(
    ranges: readonly HexKeyRange[],
    isWanted: () => boolean,
    onWaitingFor: (group: number) => void,
  ): Promise<CrossShardSnapshot> {
    for (let waitMs = RETRY_MS_MIN; ; waitMs = Math.min(2 * waitMs, RETRY_MS_MAX)) {
      try {
        const shards = await discoverShards(this.#context, ranges, onWaitingFor);
        onWaitingFor(0);
        const id = await new Promise<number>((resolve, reject) => {
          this.#queue.push({ shards, isWanted, resolve, reject });
          if (!this.#isRunning) void this.#processQueue();
        });
        return { id, shards };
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
      const startedAt = clock.now();
      try {
        const id = await this.#createSnapshot(mergeShards(requests), requests.length);
        for (const { resolve } of requests) resolve(id);
      } catch (error) {
        // Also fail the newly queued requests, so that they repeat discovery: a shard may have failed since their
        // probes.
        for (const { reject } of [...requests, ...this.#queue.splice(0)]) reject(error);
      }
      await this.#sleep(
        Math.min((clock.now() - startedAt) * COOLDOWN_FACTOR * this.#coordinatorCount, COOLDOWN_MS_MAX),
      );
    }
    this.#isRunning = false;
  }

  // Runs the drain, pin and validate steps, and returns the snapshot's id. `refCount` is the number of callers that
  // share it.
  //
  // SAFETY: the read snapshots show the store at a single instant, between the last pin and the first validation.
  // Claim:   at that instant each read snapshot contains all that its shard has committed, and no transaction is
  //          visible in one read snapshot but missing from another.
  // Why:     a read snapshot covers its leader's whole log. After that instant the leader checks that its log has not
  //          grown, and a quorum confirms that there was no other leader. So no reader, watcher or follower can have
  //          seen newer data. No key has expired either, because only log entries advance the expiry clock. A
  //          transaction keeps a shard's keys locked until its writes are applied there. No key is locked in any read
  //          snapshot, so each transaction is visible in all of them or in none.
  // Assumes: each step starts only after all leaders have completed the previous one. Clocks do not matter: a write
  //          barrier that times out early invalidates the snapshot.
  // Tested:  test/scenarios/shards/cross-shard-snapshots.test.ts
  async #createSnapshot(shards: readonly PinnedShard[], refCount: number): Promise<number> {
    const { clock, random } = this.#context;
    const id = ID_MIN + Math.floor(random() * (Number.MAX_SAFE_INTEGER - ID_MIN));
    const leaders = [...new Set(shards.map(({ node }) => node))];
    const runOnLeaders = (step: (node: number) => SnapshotStep) =>
      Promise.all(leaders.map((node) => this.#runStep(node, step(node))));
    try {
      await runOnLeaders((leader) => ({ type: 'drain', id, shards: shards.filter(({ node }) => node === leader) }));
      await runOnLeaders(() => ({ type: 'pin', id }));
      this.#coordinatorCount = Math.max(1, ...(await runOnLeaders(() => ({ type: 'validate', id }))));
    } catch (error) {
      this.#broadcast(leaders, { type: 'drop', id });
      throw error;
    }
    const nodeByGroup = new Map(shards.map(({ group, node }) => [group, node]));
    if (refCount > 0) this.#openSnapshots.set(id, { nodeByGroup, refCount, renewedAt: clock.now() });
    return id;
  }

  /** Runs one step on `node`. Returns the number of coordinators that the node has recently seen. */
  async #runStep(node: number, step: SnapshotStep): Promise<number> {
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
    return await awaitResponse(
      send,
      FRAME.crossShardSnapshotReply,
      (body) => decodeCrossShardSnapshot(body).activeCoordinators ?? 1,
    );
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
 * Returns the union of the requests' shards, in key order.
 *
 * @throws EraftError if two requests disagree on a shard's leader or range.
 */
function mergeShards(requests: readonly SnapshotRequest[]): PinnedShard[] {
  const shardsByGroup = new Map<number, PinnedShard>();
  for (const shard of requests.flatMap(({ shards }) => shards)) {
    // A shard's first key never changes, so a split shows only in `end`.
    const { node, end } = shardsByGroup.get(shard.group) ?? shard;
    if (node !== shard.node || end !== shard.end)
      throw new EraftError('ERAFT_UNAVAILABLE', `shard ${shard.group} has split or changed its leader`);
    shardsByGroup.set(shard.group, shard);
  }
  return [...shardsByGroup.values()].sort(compareByFirstKey);
}
