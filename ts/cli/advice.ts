// What to do about each error, for people at a terminal. docs/errors.md has the same words; a test compares them.
import type { ErrorCode } from '../base/errors.js';

export const ADVICE: Readonly<Record<ErrorCode, string>> = {
  ERAFT_NOT_LEADER: 'call again, at the replica that leader names',
  ERAFT_UNAVAILABLE:
    'call again. If it happens again, run eraft status: more than half of the replicas must run and reach each other, and all of them when the cluster is new',
  ERAFT_OVERLOADED: 'call again later, and make fewer calls at a time',
  ERAFT_DISK_FULL: 'free some disk space. Writes then work again without a restart',
  ERAFT_TIMEOUT: 'read the key before you write again',
  ERAFT_READ_TIMEOUT: 'call again',
  ERAFT_OUTCOME_UNKNOWN: 'read the key before you write again',
  ERAFT_SESSION_EXPIRED: 'read the key before you write again. The next write works as usual',
  ERAFT_SEQUENCE_GAP: 'call again',
  ERAFT_SNAPSHOT_LOST: 'start the scan or the backup again',
  ERAFT_ABORTED: 'if the outcome is unknown, read the key before you write again',
  ERAFT_CLOSED: 'open a new one. If the outcome is unknown, read the key before you write again',
  ERAFT_NOT_HERE: 'call again',
  ERAFT_HISTORY_LOST: 'watch anew with the option initial, which begins with the keys as they are',
  ERAFT_LOCK_TAKEN: 'wait longer, or call again later',
  ERAFT_LOCK_LOST: 'stop what the lock protects, and take it again',
  ERAFT_KEY_LENT: 'call again',
  ERAFT_KEY_EMPTY: 'use a key of 1 to 4096 bytes',
  ERAFT_KEY_TOO_LARGE: 'use a shorter key',
  ERAFT_VALUE_TOO_LARGE: 'split the value over several keys',
  ERAFT_BATCH_TOO_LARGE: 'split it into smaller ones',
  ERAFT_FRAME_TOO_LARGE: 'send less at once',
  ERAFT_BAD_REQUEST: 'correct what the message names',
  ERAFT_NOT_A_NUMBER: 'put a number there first, or use another key',
  ERAFT_OUT_OF_RANGE: 'use smaller numbers and values. Delete a large range in several calls with a limit',
  ERAFT_VERSION: 'install the version that the message names, or update the older side',
  ERAFT_WRONG_CLUSTER:
    'correct the endpoints or the list of peers. If the cluster was replaced by a new one, connect a new client. After a restore, restore every replica from the same backup',
  ERAFT_UNAUTHENTICATED:
    'give a valid token (token, --token-file, ERAFT_TOKEN). An administrator makes one with eraft user token',
  ERAFT_FORBIDDEN: 'ask the operator of the cluster for the right that the message names',
  ERAFT_TLS: 'correct the certificate or the option that the message names',
  ERAFT_CONFIG: 'correct the option that the message names',
  ERAFT_DATA_LOCKED: 'stop the process that the message names, or use another folder',
  ERAFT_DATA_MISMATCH: 'correct the options, or use the folder that belongs to them, or an empty one',
  ERAFT_DATA_DAMAGED: 'copy the folder, check the disk, then restore the data from a backup',
  ERAFT_DATA_VERSION: 'use that version or a newer one',
  ERAFT_DATA_MISSING: 'check the path, and whether its file system is mounted',
  ERAFT_IO: 'correct what the message names',
  ERAFT_PORT_IN_USE: 'stop that process, or choose another port',
  ERAFT_REPLICA_UNKNOWN:
    'put the old folder back. If it is lost, have the replica join anew, with --join and without --id and --peers',
  ERAFT_REPLICA_TWICE: 'stop the process that should not run, and delete its copy of the folder',
  ERAFT_FAILED:
    'check its log and its disk, then start it again. If the outcome is unknown, read the key before you write again',
  ERAFT_CANNOT_APPLY: 'install the version that the message names, or report the bug',
};
