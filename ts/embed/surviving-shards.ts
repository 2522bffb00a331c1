import { type JsonBytes, toJsonBytes } from '../base/bytes.js';
import { formatKey } from '../client/shown.js';
import { replicaOnNode } from '../host/shards/shard-members.js';
import type { GroupRange, Storage } from '../storage/index.js';
import { type Holdings, holdingsOf } from './holdings.js';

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
export interface ShardsHeld {
  readonly shards: readonly SurvivingShard[];
  /** The ids of received but not yet installed snapshots that are newer than their group's log. */
  readonly snapshots: readonly string[];
  /** Reasons why the data may be incomplete. */
  readonly problems: readonly string[];
}

interface Held {
  readonly id: number;
  readonly place: GroupRange;
  readonly holdings: Holdings;
}

const FIRST_GROUP = 1;
const NOTHING = new Uint8Array(0);
const ALL_KEYS: GroupRange = { start: NOTHING, end: NOTHING, system: false, bytes: 0 };

export function shardsIn(storage: Storage): ShardsHeld {
  const held = heldIn(storage).sort((a, b) => Buffer.compare(a.place.start, b.place.start) || a.id - b.id);
  const node = storage.identity.replica;
  const left = held.filter(({ id, holdings }) => id !== FIRST_GROUP && replicaOnNode(holdings.conf, node) === 0);
  const shards = held.map(({ id, place: { start, end }, holdings: { lastTerm, lastIndex } }) => ({
    ...{ id, start: toJsonBytes(start), end: end.length === 0 ? null : toJsonBytes(end) },
    ...{ lastTerm, lastIndex },
  }));
  return {
    shards,
    snapshots: held.map(({ holdings }) => holdings.snapshot).filter((id) => id !== ''),
    problems: [
      ...gapsIn(held).map((keys) => `this node has no replica of the keys ${keys}`),
      ...left.map(({ place }) => `this node was removed from the shard with the keys ${rangeOf(place.start, place.end)}, so its copy may be outdated`),
    ],
  };
}

function heldIn(storage: Storage): Held[] {
  const held: Held[] = [];
  for (const group of storage.recoveredGroups()) {
    const id = group.group;
    const arrived = storage.snapshots.latest(id);
    const holdings = holdingsOf(group, arrived, storage.identity.replica);
    // Without an applied descriptor, the meta group's data may still be entirely in its log.
    const installed = storage.stateMachine.keyRange(id) ?? (id === FIRST_GROUP ? ALL_KEYS : null);
    const place = holdings.snapshot !== '' && arrived !== null ? { ...arrived, bytes: 0 } : installed;
    if (place !== null && !place.system) held.push({ id, place, holdings });
  }
  return held;
}

/** Describes the key ranges that none of the shards covers. The shards must be sorted by start key. */
function gapsIn(held: readonly Held[]): string[] {
  const gaps: string[] = [];
  let next: Uint8Array = NOTHING;
  for (const { start, end } of held.map(({ place }) => place)) {
    if (Buffer.compare(start, next) > 0) gaps.push(rangeOf(next, start));
    if (end.length === 0) return gaps;
    if (Buffer.compare(end, next) > 0) next = end;
  }
  return [...gaps, rangeOf(next, NOTHING)];
}

function rangeOf(start: Uint8Array, end: Uint8Array): string {
  const from = start.length === 0 ? 'from the start' : `from ${formatKey(start)}`;
  return end.length === 0 ? `${from} to the end` : `${from} up to ${formatKey(end)}`;
}
