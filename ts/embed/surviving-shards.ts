// Lists the shards in a surviving node's data directory for unsafe recovery (recovery.ts), and finds keys that are
// missing or outdated there. The meta group stores cluster metadata, and also all user keys until the first split.

import { type JsonBytes, toJsonBytes } from '../base/bytes.js';
import { formatKey } from '../base/format-key.js';
import { replicaOnNode } from '../multiraft/shards/shard-members.js';
import { META_GROUP } from '../proto/frame.js';
import { isDiverged } from '../proto/group-conf.js';
import type { GroupRange, Storage } from '../storage/index.js';
import { type SurvivingLog, survivingLogOf } from './surviving-log.js';

/** A shard that has a replica in the data directory that {@link Store.recover} inspects. */
export interface SurvivingShard {
  /** The shard's id, which is also the id of its Raft group. */
  readonly id: number;
  /**
   * The shard's first key (inclusive), or an empty string if it starts at the beginning of the key space. A key that is
   * not valid UTF-8 is given as `{ base64 }`.
   */
  readonly start: JsonBytes;
  /** The key at which the shard ends (exclusive), or null if it extends to the end of the key space. */
  readonly end: JsonBytes | null;
  /**
   * The term of the last entry in this replica's log. Among several survivors, the most up-to-date replica of a shard
   * has the highest `lastTerm`, and then the highest `lastIndex`.
   */
  readonly lastTerm: number;
  /** The index of the last entry in this replica's log. */
  readonly lastIndex: number;
}

/** The user data in a surviving data directory. */
export interface SurvivingData {
  readonly shards: readonly SurvivingShard[];
  /**
   * The ids of the Raft snapshots that this node has received but not yet installed, and that are newer than their
   * group's log.
   */
  readonly pendingSnapshotIds: readonly string[];
  /** Reasons why the data may be incomplete. */
  readonly problems: readonly string[];
}

interface LocalShard {
  readonly id: number;
  readonly keyRange: GroupRange;
  readonly log: SurvivingLog;
}

const EMPTY_KEY = new Uint8Array(0);
/**
 * An empty `end` means that the range has no upper bound. `system` would mark a group without user keys. `bytes`, the
 * size of the range's data, is not used in this file.
 */
const ALL_KEYS: GroupRange = { start: EMPTY_KEY, end: EMPTY_KEY, system: false, bytes: 0 };

export function findSurvivingShards(storage: Storage): SurvivingData {
  const localShards = listLocalShards(storage).sort(
    (a, b) => Buffer.compare(a.keyRange.start, b.keyRange.start) || a.id - b.id,
  );
  const nodeId = storage.identity.nodeId;
  // `replicaOnNode` returns 0 if the shard's Raft configuration has no member on this node.
  const removedShards = localShards.filter(({ id, log }) => id !== META_GROUP && replicaOnNode(log.conf, nodeId) === 0);
  const divergedShards = localShards.filter(({ log }) => isDiverged(log.conf, replicaOnNode(log.conf, nodeId)));
  const shards = localShards.map(({ id, keyRange: { start, end }, log: { lastTerm, lastIndex } }) => ({
    ...{ id, start: toJsonBytes(start), end: end.length === 0 ? null : toJsonBytes(end) },
    ...{ lastTerm, lastIndex },
  }));
  return {
    shards,
    pendingSnapshotIds: localShards.map(({ log }) => log.pendingSnapshotId).filter((id) => id !== ''),
    problems: [
      ...findGaps(localShards).map((range) => `this node has no replica of the keys ${range}`),
      ...removedShards.map(
        ({ keyRange }) =>
          `this node was removed from the shard with the keys ${describeRange(keyRange.start, keyRange.end)}, so its copy may be outdated`,
      ),
      ...divergedShards.map(
        ({ id }) => `a consistency check found that this node's copy of shard ${id} differs from that of a quorum`,
      ),
    ],
  };
}

function listLocalShards(storage: Storage): LocalShard[] {
  const localShards: LocalShard[] = [];
  for (const groupState of storage.recoveredGroups()) {
    const id = groupState.group;
    const latestSnapshot = storage.snapshots.latest(id);
    const log = survivingLogOf(groupState, latestSnapshot, storage.identity.nodeId);
    // The state machine knows a group's key range only after it has applied some of the group's data. Until then, the
    // meta group is assumed to have its initial range, which is all keys.
    const appliedRange = storage.stateMachine.keyRange(id) ?? (id === META_GROUP ? ALL_KEYS : null);
    // If a snapshot awaits installation, its key range is newer than the state machine's.
    const keyRange =
      log.pendingSnapshotId !== '' && latestSnapshot !== null ? { ...latestSnapshot, bytes: 0 } : appliedRange;
    // Skip a group that holds only cluster metadata.
    if (keyRange !== null && !keyRange.system) localShards.push({ id, keyRange, log });
  }
  return localShards;
}

/** Describes the key ranges that none of the shards covers. The shards must be sorted by start key. */
function findGaps(localShards: readonly LocalShard[]): string[] {
  const gaps: string[] = [];
  let coveredUpTo: Uint8Array = EMPTY_KEY;
  for (const { start, end } of localShards.map(({ keyRange }) => keyRange)) {
    if (Buffer.compare(start, coveredUpTo) > 0) gaps.push(describeRange(coveredUpTo, start));
    if (end.length === 0) return gaps;
    if (Buffer.compare(end, coveredUpTo) > 0) coveredUpTo = end;
  }
  return [...gaps, describeRange(coveredUpTo, EMPTY_KEY)];
}

function describeRange(start: Uint8Array, end: Uint8Array): string {
  const from = start.length === 0 ? 'from the start' : `from ${formatKey(start)}`;
  return end.length === 0 ? `${from} to the end` : `${from} up to ${formatKey(end)}`;
}
