import { equalBytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { invariant } from '../../base/invariant.js';
import { contains, covers } from '../../base/key-range.js';
import type { Pool } from '../../base/pool.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import type { ReplicaHandle } from '../../multiraft/replica-handle.js';
import { FRAME } from '../../proto/frame.js';
import { decodeReadKeys } from '../../proto/read-batch.js';
import { decodeScanPage, decodeScanRequest } from '../../proto/scan-frames.js';
import type { GroupRange, KvStateMachine } from '../../storage/index.js';
import type { InternalClient } from '../internal-client.js';
import type { PendingRequest } from '../pending-request.js';
import { LINEARIZABLE_PROBE, revisionProbeFrame } from '../revision-probe.js';

/** The applied revision of a replica that has no state yet. Even a read with a `minRevision` of 0 then waits. */
const NO_STATE_REVISION = -1;
/** A `minRevision` that every replica has reached. */
export const NEVER_WAIT = NO_STATE_REVISION;

/** Returns whether a shard with this key range contains all keys of a request. After a split it may no longer do so. */
type CoversKeys = (range: GroupRange) => boolean;

/**
 * Returns the coverage check for a ReadBatch. `body` must not change while the check is in use.
 *
 * @throws EraftError ERAFT_BAD_REQUEST
 */
export function readKeyCoverage(body: Uint8Array): CoversKeys {
  const keys = decodeReadKeys(body);
  return ({ start, end, system }) => !system && keys.every((key) => contains({ first: start, end }, key));
}

/**
 * Returns the coverage check for a ScanRequest. `body` must not change while the check is in use.
 *
 * @throws EraftError ERAFT_BAD_REQUEST
 */
export function scanKeyCoverage(body: Uint8Array): CoversKeys {
  const scan = decodeScanRequest(body);
  return ({ start, end, system }) => !system && covers({ first: start, end }, scan);
}

/** A stale read or scan whose `minRevision` has not been applied on this replica yet. */
interface RevisionWait {
  readonly pending: PendingRequest;
  minRevision: number;
  /**
   * Returns whether a key range contains the read's keys. If a split has moved them, the wait must end: revisions are
   * per shard, so this shard might never reach `minRevision`.
   */
  readonly coversKeys: CoversKeys;
  /** Continues processing the read. */
  readonly resume: () => void;
}

interface RevisionWaitsDeps {
  readonly cluster: ClusterView;
  readonly stateMachine: KvStateMachine;
  readonly client: InternalClient;
}

/**
 * The stale reads of one group that wait until the local replica has applied their `minRevision`.
 *
 * A client may pass a revision from another shard, which this shard might never reach. So this class probes the
 * leader's revision, and no read waits for a higher revision than that.
 */
export class RevisionWaits {
  readonly #deps: RevisionWaitsDeps;
  readonly #replica: ReplicaHandle;
  /** Limits the number and total size of the waiting reads. */
  readonly #pool: Pool;
  #waits: RevisionWait[] = [];
  /** The waits for which no revision probe has been sent to the leader yet. */
  #unprobed: RevisionWait[] = [];
  #isProbing = false;
  #lowestAwaited = Number.POSITIVE_INFINITY;
  #lastRange: GroupRange | null = null; // the group's key range at the last `#checkWaits`

  constructor(deps: RevisionWaitsDeps, replica: ReplicaHandle, pool: Pool) {
    this.#deps = deps;
    this.#replica = replica;
    this.#pool = pool;
  }

  get isEmpty(): boolean {
    return this.#waits.length === 0;
  }

  /** The lowest revision that any read is waiting for. Infinity if no read is waiting. */
  get lowestAwaited(): number {
    return this.#lowestAwaited;
  }

  /** The latest revision that can be read locally. */
  get appliedRevision(): number {
    const { groupId, appliedIndex } = this.#replica;
    return appliedIndex === 0 ? NO_STATE_REVISION : this.#deps.stateMachine.revision(groupId);
  }

  add(wait: RevisionWait): void {
    const { pending, minRevision, coversKeys, resume } = wait;
    const { stateMachine, cluster } = this.#deps;
    const range = stateMachine.keyRange(this.#replica.groupId);
    if (range !== null && !coversKeys(range)) {
      resume(); // the keys have moved to another shard, so let the read fail now with the usual error
      return;
    }
    if (!pending.moveToPool(this.#pool)) {
      const message = 'too many reads are waiting for revisions that this node has not applied yet. Retry later';
      pending.reject(new EraftError('ERAFT_OVERLOADED', message));
      return;
    }
    const missingDescription = minRevision > 0 ? `not reached revision ${minRevision}` : 'no data';
    pending.timeoutReason = `node ${cluster.nodeId} has ${missingDescription} yet`;
    this.#waits.push(wait);
    this.#lowestAwaited = Math.min(this.#lowestAwaited, minRevision);
    // The meta group serves user keys only before the first split. No other shard exists then, so the revision cannot
    // come from one, and no probe is needed.
    if (this.#replica === cluster.metaReplica) return;
    this.#unprobed.push(wait);
    // Probe at once if the revision is beyond the end of the local log. Otherwise the next tick is soon enough.
    if (minRevision > this.#replica.lastRevision) this.#probeLeader();
  }

  /** Resumes the reads whose revision has been applied. Called in each event-loop turn. */
  resumeReady(): void {
    if (!this.isEmpty && this.#lowestAwaited <= this.appliedRevision) this.#checkWaits();
  }

  /**
   * Drops the reads that have timed out or lost their client, and resumes those whose keys have moved, which then fail.
   * Called once per tick.
   */
  sweep(): void {
    if (this.isEmpty) return;
    this.#checkWaits();
    this.#probeLeader();
  }

  failAll(makeError: () => EraftError): void {
    for (const { pending } of this.#waits) pending.fail(makeError());
    this.#waits = [];
    this.#unprobed = [];
    this.#lowestAwaited = Number.POSITIVE_INFINITY;
  }

  #checkWaits(): void {
    const { appliedRevision } = this;
    this.#lowestAwaited = Number.POSITIVE_INFINITY;
    const range = this.#deps.stateMachine.keyRange(this.#replica.groupId);
    // There may be many waits, so their keys are checked only after a split. A split either lowers the range's `end`,
    // or sets `system` because the group keeps only cluster metadata.
    const isRangeUnchanged =
      range === null || (range.system === this.#lastRange?.system && equalBytes(range.end, this.#lastRange.end));
    this.#lastRange = range;
    this.#waits = this.#waits.filter(({ pending, minRevision, coversKeys, resume }) => {
      if (pending.releaseIfAbandoned()) return false;
      if (minRevision > appliedRevision && (isRangeUnchanged || coversKeys(range))) {
        this.#lowestAwaited = Math.min(this.#lowestAwaited, minRevision);
        return true;
      }
      pending.timeoutReason = null;
      resume();
      return false;
    });
    this.#unprobed = this.#unprobed.filter(
      ({ pending, minRevision }) => minRevision > appliedRevision && !pending.releaseIfAbandoned(),
    );
  }

  // Asks the leader for its revision, and lowers the `minRevision` of the waiting reads to it.
  //
  // SAFETY: a read may be served below the `minRevision` that it requested.
  // Claim:   the read still sees every write to its keys that was acknowledged before it arrived.
  // Why:     it waits for the revision returned by a linearizable probe. The probe is sent after the read arrived, and
  //          covers all keys of the local replica.
  // Tested:  test/unit/scenarios/shards/revisions.test.ts
  #probeLeader(): void {
    if (this.#isProbing || this.#unprobed.length === 0) return;
    const { stateMachine, cluster } = this.#deps;
    const range = stateMachine.keyRange(this.#replica.groupId);
    if (range === null) return;
    const probed = this.#unprobed.splice(0).filter(({ coversKeys }) => coversKeys(range));
    const frame = revisionProbeFrame(
      this.#replica.groupId,
      { first: range.start, end: range.end },
      LINEARIZABLE_PROBE,
      cluster.electionTimeoutMs,
    );
    this.#isProbing = true;
    this.#deps.client.send(frame, FRAME.scanPage, (response) => {
      invariant(this.#isProbing, 'a revision probe gets one response');
      this.#isProbing = false;
      // After an error, the next tick probes again.
      if (EraftError.is(response)) this.#unprobed = this.#unprobed.concat(probed);
      else this.#capMinRevisions(probed, decodeScanPage(response).revision);
    });
  }

  #capMinRevisions(probed: readonly RevisionWait[], leaderRevision: number): void {
    if (this.isEmpty) return;
    for (const wait of probed) wait.minRevision = Math.min(wait.minRevision, leaderRevision);
    this.#lowestAwaited = Math.min(this.#lowestAwaited, leaderRevision);
    // Request a turn, in which `resumeReady` resumes the reads.
    this.#replica.schedule();
    this.#probeLeader();
  }
}
