// Lists the shards in a surviving node's data directory for unsafe recovery (recovery.ts), and finds keys that are
// missing or outdated there.

import { type JsonBytes, toJsonBytes } from '../base/bytes.js';
import {
  ALL_KEYS,
  compareByFirstKey,
  EMPTY_RANGE,
  formatRange,
  hasKeys,
  intersect,
  type KeyRange,
  rangeAfterShard,
} from '../base/key-range.js';
import { replicaOnNode } from '../multiraft/shards/shard-members.js';
import { META_GROUP } from '../proto/frame.js';
import { isDiverged } from '../proto/group-conf.js';
import { clientKeysOf, type Storage } from '../storage/index.js';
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
  /** Reasons why the data may be incomplete. */
  readonly problems: readonly string[];
}

interface StoredShard {
  readonly id: number;
  readonly keyRange: KeyRange;
  readonly log: SurvivingLog;
}

export function findSurvivingShards(storage: Storage): SurvivingData {
  const localShards = listLocalShards(storage).sort((a, b) => compareByFirstKey(a.keyRange, b.keyRange) || a.id - b.id);
  const nodeId = storage.identity.nodeId;
  // `replicaOnNode` returns 0 if the shard's Raft configuration has no member on this node.
  const removedShards = localShards.filter(({ id, log }) => id !== META_GROUP && replicaOnNode(log.conf, nodeId) === 0);
  const divergedShards = localShards.filter(({ log }) => isDiverged(log.conf, replicaOnNode(log.conf, nodeId)));
  const logsAheadOfStore = storage
    .recoveredGroups()
    .filter(({ appliedIndex, compactedIndex }) => appliedIndex < compactedIndex);
  const shards = localShards.map(({ id, keyRange: { first, end }, log: { lastTerm, lastIndex } }) => ({
    id,
    start: toJsonBytes(first),
    end: end.length === 0 ? null : toJsonBytes(end),
    lastTerm,
    lastIndex,
  }));
  return {
    shards,
    problems: [
      ...findGaps(localShards).map((range) => `this node has no replica of the keys ${formatRange(range)}`),
      ...logsAheadOfStore.map(
        ({ group }) => `its store lacks writes to shard ${group}, whose keys are missing or outdated`,
      ),
      ...removedShards.map(
        ({ keyRange }) =>
          `this node was removed from the shard with the keys ${formatRange(keyRange)}, so its copy may be outdated`,
      ),
      ...divergedShards.map(
        ({ id }) => `a consistency check found that this node's copy of shard ${id} differs from that of a quorum`,
      ),
    ],
  };
}

function listLocalShards(storage: Storage): StoredShard[] {
  const localShards: StoredShard[] = [];
  for (const groupState of storage.recoveredGroups()) {
    const id = groupState.group;
    const log = survivingLogOf(groupState, storage.identity.nodeId);
    // The state machine knows a group's key range only after it has applied some of the group's data. Until then, the
    // meta group is assumed to have its initial range, which is all keys.
    const applied = storage.stateMachine.keyRange(id);
    const keyRange = applied === null && id === META_GROUP ? ALL_KEYS : clientKeysOf(applied);
    if (keyRange !== undefined) localShards.push({ id, keyRange, log });
  }
  return localShards;
}

/** Returns the key ranges that none of the shards covers. The shards must be sorted by their first key. */
function findGaps(localShards: readonly StoredShard[]): KeyRange[] {
  const gaps: KeyRange[] = [];
  let rest = ALL_KEYS;
  for (const { keyRange } of localShards) {
    // In reverse order, the part of `rest` after the shard is the part below its first key.
    gaps.push(rangeAfterShard(rest, keyRange, /* reverse */ true));
    rest = intersect(rest, rangeAfterShard(rest, keyRange, /* reverse */ false));
    if (rest === EMPTY_RANGE) break;
  }
  return [...gaps, rest].filter(hasKeys);
}
