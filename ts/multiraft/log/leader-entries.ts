import { encodeGroupConf } from '../../proto/group-conf.js';
import { u32At } from '../../proto/integers.js';
import { encodeSplit } from '../../proto/split-record.js';
import type { ShardOrigin } from '../../proto/splitting.js';
import type { Entry } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import { RECORD_HEADER_BYTES, RECORD_KINDS } from '../../storage/index.js';
import type { ConfEntries } from '../membership/conf-entries.js';
import type { GroupMembers } from '../membership/group-members.js';
import { CLOCK_TOLERANCE_MS, type WallClocks } from '../peers/wall-clocks.js';
import { childConf, type SplitTracker } from '../shards/splits.js';
import type { Applier } from './applier.js';
import type { LogTail } from './log-tail.js';
import type { PendingRecord, Proposals } from './proposals.js';
import { recordBytes } from './staging.js';

const CLUSTER_ID_BYTES = 16;
/** The payload of a no-op entry: a candidate for the cluster id, then the earliest and the latest Unix time as u64. */
const NOOP_PAYLOAD_BYTES = CLUSTER_ID_BYTES + 16;
export const NOOP_ENTRY_BYTES = recordBytes(NOOP_PAYLOAD_BYTES);
/**
 * The log's upper bound of the Unix time is lowered only if it is too high by this much. A high bound can only delay
 * expiry, and a closer limit would add entries whenever round-trip times vary.
 */
const UNIX_TIME_EXCESS_MS_MAX = 1_000;

/** The parts of a replica that `LeaderEntries` uses. */
interface LeaderEntriesDeps {
  readonly groupId: number;
  readonly raft: RaftNode;
  /** Applies committed entries. `applier.applied` is the last applied index. */
  readonly applier: Applier;
  /**
   * Holds the clients' pending proposals. It is used here only to allocate records, the encoded form of log entries.
   */
  readonly proposals: Proposals;
  readonly splits: SplitTracker;
}

/**
 * Creates the entries that a leader appends on its own behalf: no-op entries, configuration changes, and
 * splits, which move the upper part of the group's key range to a new child group.
 */
export class LeaderEntries {
  readonly #replica: LeaderEntriesDeps;
  /** Tracks the end of the log. Its `seal` completes a record's header, and keeps the record for the WAL write. */
  readonly #logTail: LogTail;
  /** Decides which configuration change to propose next. */
  readonly #confEntries: ConfEntries;
  readonly #membership: GroupMembers;
  #noopEntry: Entry = { index: 0, term: 0, bytes: 0 };
  readonly #wallClocks: WallClocks;
  /** The upper bound of the Unix time in this leader's last no-op entry, minus that entry's log time. */
  #unixTimeOffset = Number.POSITIVE_INFINITY;

  constructor(
    replica: LeaderEntriesDeps,
    logTail: LogTail,
    confEntries: ConfEntries,
    membership: GroupMembers,
    wallClocks: WallClocks,
  ) {
    this.#wallClocks = wallClocks;
    this.#replica = replica;
    this.#logTail = logTail;
    this.#confEntries = confEntries;
    this.#membership = membership;
  }

  /** The no-op entry with which this replica last started a term as leader. */
  get noopEntry(): Entry {
    return this.#noopEntry;
  }

  /** Builds the record of the no-op entry with which this replica's leadership starts. */
  onBecomeLeader(noopEntry: Entry): void {
    this.#noopEntry = noopEntry;
    this.#confEntries.onBecomeLeader(noopEntry.index);
    this.#skipRevisionsAfterRestore(noopEntry);
    this.#sealNoop(noopEntry);
  }

  /**
   * Called before commands are proposed. Appends a no-op entry if the wall clocks and log time have moved apart: after
   * a long idle period, a suspend, or the correction of a clock. Otherwise the next leader would take the difference
   * for downtime, and charge it to the TTLs that these commands set.
   */
  renewUnixTime(): void {
    const { raft } = this.#replica;
    if (raft.role !== 'leader') return;
    const shiftMs = this.#wallClocks.latest(raft.conf) - this.#logTail.time.now - this.#unixTimeOffset;
    // `shiftMs` is NaN if the time was and still is unknown.
    if (shiftMs > CLOCK_TOLERANCE_MS || shiftMs < -UNIX_TIME_EXCESS_MS_MAX) this.proposeNoop();
  }

  /**
   * Builds a no-op record with the Unix time of a quorum, from which the state machine computes downtime
   * (native/core/src/store/expiry/clock.rs).
   */
  #sealNoop(entry: Entry): void {
    const { raft, proposals } = this.#replica;
    // In this order, the bounds hold for the record's log time even if the process is paused between the lines.
    const earliest = this.#wallClocks.earliest(raft.conf);
    const time = this.#logTail.advanceTime();
    const latest = this.#wallClocks.latest(raft.conf);
    this.#unixTimeOffset = latest - time;
    const payload = Buffer.alloc(NOOP_PAYLOAD_BYTES);
    payload.set(this.#membership.clusterIdCandidate);
    payload.writeBigUInt64LE(BigInt(earliest), CLUSTER_ID_BYTES);
    payload.writeBigUInt64LE(Number.isSafeInteger(latest) ? BigInt(latest) : 0n, CLUSTER_ID_BYTES + 8);
    this.#logTail.seal(entry, RECORD_KINDS.noop, proposals.internalRecord(payload), time);
  }

  /**
   * Makes the first entry of a restored cluster skip a random number of revisions, so that two clusters that were
   * restored from one backup do not use the same ones. The restore itself cannot do this, because it runs separately
   * for each node and must give all of them the same state.
   */
  #skipRevisionsAfterRestore(noopEntry: Entry): void {
    const { applier } = this.#replica;
    const lastRevision = this.#logTail.end.nextRevision - 1;
    const { clusterId, clusterIdCandidate } = this.#membership;
    // Only a restored state has revisions but no cluster id.
    if (clusterId !== '' || lastRevision === 0 || noopEntry.index !== applier.applied + 1) return;
    this.#logTail.raiseRevision(lastRevision + u32At(clusterIdCandidate, 0));
  }

  /** Proposes the next membership configuration, if one is needed. Only one can be uncommitted at a time. */
  proposeConf(): void {
    const { raft, proposals } = this.#replica;
    const next = this.#confEntries.nextProposal(raft, this.#areSplitsComplete());
    if (next === null) return;
    const record = proposals.internalRecord(next.payload);
    const proposed = raft.proposeConf(paddedSizeOf(record), next.configuration);
    if ('rejected' in proposed) return;
    this.#confEntries.onProposed(proposed.index);
    this.#seal(proposed.index, RECORD_KINDS.conf, record);
  }

  /** Proposes an entry that only advances the log index and the time. Returns false if it was rejected. */
  proposeNoop(): boolean {
    const { raft } = this.#replica;
    const proposed = raft.propose(NOOP_ENTRY_BYTES);
    if ('rejected' in proposed) return false;
    this.#sealNoop({ index: proposed.index, term: raft.term, bytes: NOOP_ENTRY_BYTES });
    return true;
  }

  /** Returns the reason why the group cannot split now, or an empty string if it can. */
  splitBlocker(): string {
    return this.#areSplitsComplete()
      ? this.#confEntries.splitBlocker(this.#replica.raft)
      : 'another split is in progress';
  }

  /**
   * Proposes a split at `key`. `origin` describes the cause of the split.
   * @returns An empty string if the split was appended to the log, or otherwise the reason why it was rejected.
   */
  proposeSplit(key: Uint8Array, childGroupId: number, origin: ShardOrigin): string {
    const { raft, proposals, splits } = this.#replica;
    const conf = encodeGroupConf(childConf(this.#membership.conf, this.#replica.groupId, origin));
    const record = proposals.internalRecord(encodeSplit({ group: childGroupId, key, conf }));
    const proposed = raft.propose(paddedSizeOf(record));
    if ('rejected' in proposed) return 'too many log entries are waiting for a quorum';
    this.#seal(proposed.index, RECORD_KINDS.split, record);
    splits.onSplitAppended(proposed.index);
    return '';
  }

  /**
   * Returns whether no split is in progress, so that a configuration change or another split may start. Returns false
   * until the no-op entry is applied, because the log may still hold an unapplied split from an earlier term.
   */
  #areSplitsComplete(): boolean {
    const { applier, splits } = this.#replica;
    return applier.applied >= this.#noopEntry.index && splits.isComplete(applier.applied);
  }

  /** Completes the header of a proposed entry's record, and keeps the record for the WAL write. */
  #seal(index: number, kind: number, record: PendingRecord): void {
    this.#logTail.seal({ index, term: this.#replica.raft.term, bytes: paddedSizeOf(record) }, kind, record);
  }
}

/** Returns the record's size with header and padding. */
function paddedSizeOf(record: PendingRecord): number {
  return recordBytes(record.end - record.start - RECORD_HEADER_BYTES);
}
