// The cluster's event log: its entries, and the frames with which clients read them.
import { KiB, MiB } from '../base/limits.js';
import { decodeJson } from './json-frames.js';
import {
  hasFields,
  isListOf,
  isNonNegativeInteger,
  isOptional,
  isString,
  requirePositiveInteger,
} from './json-validators.js';
import { malformed } from './table-reader.js';

/**
 * The store keeps each type's latest events in a ring buffer, its *ring*. The position of a type selects the ring, so
 * the order must not change. The store has 16 rings, and all are in use.
 */
export const EVENT_TYPES = [
  'election',
  'shard-election',
  'crash',
  'node-unreachable',
  'node-reachable',
  'node-joined',
  'node-removed',
  'shard-split',
  'shard-moved',
  'setting',
  'user',
  'admin',
  'backup',
  'range-deletion',
  'flush',
  'damage',
] as const;
export type EventType = (typeof EVENT_TYPES)[number] | `backup-${string}`;

export const EVENTS_LIMIT = { default: 100, max: 2_000 } as const;

/** An entry of the cluster's event log; see {@link Cluster.events}. */
export interface ClusterEvent {
  /** Increases in the order in which the events were stored. */
  readonly id: number;
  /** When it happened, as a Unix time in milliseconds on the node that observed it. */
  readonly timeMs: number;
  /** What happened, such as `'election'`, `'crash'` or `'range-deletion'`. */
  readonly type: string;
  /** The id of the node concerned. For a request, it is the node that received it. */
  readonly node?: number | undefined;
  /** The id of the shard concerned. */
  readonly shard?: number | undefined;
  /** The user who sent the request. Only administrators receive it. */
  readonly user?: string | undefined;
  /** A description for people. For administrators, it includes keys, parameters and the client's address. */
  readonly message: string;
  /** The number of events that this one stands for, if several were coalesced. `timeMs` is that of the first. */
  readonly count?: number | undefined;
}

/** Selects the events that {@link Cluster.events} returns. */
export interface EventFilter {
  /** The maximum number of events, from 1 to 2,000. Default: 100. */
  readonly limit?: number | undefined;
  /** Returns only events with a lower `id`. Pass the last `id` of one page to get the next. */
  readonly before?: number | undefined;
  /** Returns only events of this type. `'backup'` includes the types that start with `backup-`. */
  readonly type?: string | undefined;
}

export interface StoredEvent extends Omit<ClusterEvent, 'id'> {
  /** The part of the message that only administrators may see. */
  readonly detail?: string | undefined;
  /** The number of deleted keys. Coalescing adds these up. */
  readonly deletedCount?: number | undefined;
  /** Identifies the write that caused the event. A client's retry has the same id, on any node. */
  readonly writeId?: string | undefined;
}

const FILTER_BYTES_MAX = KiB;
const REPLY_BYTES_MAX = 4 * MiB;

const isOptionalInteger = isOptional(isNonNegativeInteger);
const isOptionalString = isOptional(isString);
/** The latest time that a `Date` can hold. */
const DATE_MS_MAX = 8.64e15;
const COMMON_FIELDS = {
  timeMs: (ms: unknown) => isNonNegativeInteger(ms) && (ms as number) <= DATE_MS_MAX,
  type: isString,
  node: isOptionalInteger,
  shard: isOptionalInteger,
  user: isOptionalString,
  message: isString,
  count: isOptionalInteger,
};
const isStoredEvent = hasFields({
  ...COMMON_FIELDS,
  detail: isOptionalString,
  deletedCount: isOptionalInteger,
  writeId: isOptionalString,
});
const isEventsReply = hasFields({ events: isListOf(hasFields({ ...COMMON_FIELDS, id: isNonNegativeInteger })) });

/** Returns the position of `type` in `EVENT_TYPES`, or -1. */
export function ringOf(type: string): number {
  return (EVENT_TYPES as readonly string[]).indexOf(type.startsWith('backup-') ? 'backup' : type);
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeEventFilter(body: Uint8Array): EventFilter {
  const { limit, before, type } = decodeJson(body, FILTER_BYTES_MAX) as Record<string, unknown>;
  if (type !== undefined && (typeof type !== 'string' || ringOf(type) < 0)) throw malformed('unknown event type');
  return {
    ...(limit !== undefined && { limit: requirePositiveInteger(limit, EVENTS_LIMIT.max, 'limit') }),
    ...(before !== undefined && { before: requirePositiveInteger(before, Number.MAX_SAFE_INTEGER, 'before') }),
    ...(type !== undefined && { type }),
  };
}

/** @throws ERAFT_BAD_REQUEST */
export function decodeEventsReply(body: Uint8Array): { readonly events: readonly ClusterEvent[] } {
  const reply = decodeJson(body, REPLY_BYTES_MAX);
  if (!isEventsReply(reply)) throw malformed('invalid list of events');
  return reply as { events: ClusterEvent[] };
}

/** Returns undefined for an invalid row, which must not make the other events unreadable. */
export function eventFromRow(row: Uint8Array): StoredEvent | undefined {
  try {
    const event: unknown = JSON.parse(Buffer.from(row).toString());
    return isStoredEvent(event) ? (event as StoredEvent) : undefined;
  } catch {
    return undefined;
  }
}
