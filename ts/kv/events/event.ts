// Creates the events that requests cause: range deletions, FLUSHDB and FLUSHALL, and administrative actions.

import { formatRange, type KeyRange } from '../../base/key-range.js';
import type { EventType, StoredEvent } from '../../proto/events.js';

/** Every observer of the cluster can read `message`, so keys and user names belong in `detail` and `user`. */
export interface NewEvent extends Omit<StoredEvent, 'timeMs' | 'count'> {
  readonly type: EventType;
}

export type RecordEvent = (event: NewEvent) => void;

export const UNKNOWN_OUTCOME = ' (outcome unknown)';

/** @param deletedCount - Undefined if the outcome is unknown. */
export function rangeDeletionEvent(range: KeyRange, deletedCount: number | undefined): NewEvent {
  return {
    type: 'range-deletion',
    message: `range deletion${deletedCount === undefined ? UNKNOWN_OUTCOME : ''}`,
    detail: formatRange(range),
    deletedCount,
  };
}

export function flushEvent(isConfirmed: boolean): NewEvent {
  return { type: 'flush', message: `FLUSHDB of one database, or FLUSHALL${isConfirmed ? '' : UNKNOWN_OUTCOME}` };
}

const SETTING_ACTIONS = /^(nodes\.(voters|readLease|costBudgets)|shards\.(limits|replicas)|backup\..*)$/;

/**
 * Returns the event for an entry of the audit log, unless the action failed or does not concern the cluster's state.
 */
export function auditEvent(action: string, details: object | undefined, outcome: string): NewEvent | undefined {
  // Flushes are recorded where they are executed, because a script or transaction can also contain one.
  if (action.startsWith('redis.') || ['shards.check', 'shards.raiseRevision'].includes(action)) return undefined;
  // These are the outcomes of an action that has, or may have, taken effect.
  if (!['ok', 'unknown', 'ERAFT_TIMEOUT', 'ERAFT_OUTCOME_UNKNOWN'].includes(outcome)) return undefined;
  const parameters = JSON.stringify(details ?? {});
  return {
    type: typeOfAction(action),
    message: `${action} request${outcome === 'ok' ? '' : UNKNOWN_OUTCOME}`,
    detail: parameters === '{}' ? undefined : parameters,
  };
}

function typeOfAction(action: string): EventType {
  if (action === 'backup' || action === 'backup.now') return 'backup';
  if (action.startsWith('users.')) return 'user';
  return SETTING_ACTIONS.test(action) ? 'setting' : 'admin';
}
