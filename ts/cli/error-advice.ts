// The next step that the CLI suggests for each error code, which docs/reference/errors.md also shows.
import type { ErrorCode } from '../base/errors.js';

export const ADVICE: Readonly<Record<ErrorCode, string>> = {
  ERAFT_NOT_LEADER: 'retry on the node that the error names as leader',
  ERAFT_UNAVAILABLE:
    'retry. If the error persists, run eraft status: a majority of the nodes must be running and connected to each other, and all nodes when the cluster first starts',
  ERAFT_OVERLOADED: 'retry later, with fewer concurrent requests',
  ERAFT_DISK_FULL: 'delete keys or free some disk space. Writes then resume without a restart',
  ERAFT_TIMEOUT: 'the write may have been applied: read the key before you retry',
  ERAFT_READ_TIMEOUT: 'retry the request',
  ERAFT_OUTCOME_UNKNOWN: 'the write may have been applied: read the key before you retry',
  ERAFT_SESSION_EXPIRED:
    'the write may have been applied: read the key before you retry. Later writes use a new session',
  ERAFT_SEQUENCE_GAP: 'retry the request',
  ERAFT_SNAPSHOT_LOST: 'restart the scan or the backup',
  ERAFT_ABORTED: 'if the outcome is unknown, read the key before you retry the write',
  ERAFT_CLOSED: 'open a new client or store. If the outcome is unknown, read the key before you retry the write',
  ERAFT_WRONG_SHARD: 'retry the request',
  ERAFT_KEY_QUEUED: 'retry the request',
  ERAFT_HISTORY_LOST: 'start a new watch with the initial option, which first delivers the current keys',
  ERAFT_LOCK_TAKEN: 'use a longer timeout, or retry later',
  ERAFT_LOCK_LOST: 'stop the work that the lock protects, and acquire the lock again',
  ERAFT_KEY_LOCKED: 'retry the request',
  ERAFT_CONFLICT: 'retry later, or change the transaction so that it reads fewer keys that others write',
  ERAFT_DEADLINE_EXCEEDED: 'move slow work out of the callback, or use a longer timeout',
  ERAFT_DECODE_FAILED: 'read the key as bytes, and then correct or delete it',
  ERAFT_KEY_EMPTY: 'use a key of 1 to 4096 bytes',
  ERAFT_KEY_TOO_LARGE: 'use a shorter key',
  ERAFT_VALUE_TOO_LARGE: 'split the value across several keys',
  ERAFT_BATCH_TOO_LARGE: 'split the batch into smaller batches',
  ERAFT_FRAME_TOO_LARGE: 'send less data in one request',
  ERAFT_BAD_REQUEST: 'correct the request as the error message describes',
  ERAFT_NESTED_WRITE: 'pass tx to the code that writes, or write after the transaction has returned',
  ERAFT_WRONG_TYPE: 'use the Redis commands for the type of this key, or use another key',
  ERAFT_NOT_A_NUMBER: 'store a number under the key first, or use another key',
  ERAFT_OUT_OF_RANGE: 'check the current value, and use a smaller amount or value',
  ERAFT_REDIS: 'check the command and its arguments against docs/reference/redis-commands.md',
  ERAFT_VERSION: 'install the version named in the error message, or upgrade the older of client and server',
  ERAFT_WRONG_CLUSTER:
    'correct the endpoints or the peer list. If the cluster was replaced, create a new client. After a restore, make sure that every node was restored from the same backup',
  ERAFT_NEEDS_FORCE:
    'add nodes or choose other ones. To accept the risk, repeat the request with --force (in the API: force)',
  ERAFT_UNAUTHENTICATED:
    'provide a valid token (token, --token-file or ERAFT_TOKEN). An administrator can create one with eraft user token',
  ERAFT_FORBIDDEN: 'ask a cluster administrator for the permission named in the error message',
  ERAFT_UNCONFIRMED: 'stop, bring back or repair those nodes, then run eraft user confirm',
  ERAFT_TLS: 'correct the certificate or option named in the error message',
  ERAFT_CONFIG: 'correct the option named in the error message',
  ERAFT_DATA_LOCKED: 'stop the process named in the error message, or use another data directory',
  ERAFT_DATA_MISMATCH: 'correct the options, or use the data directory that matches them, or use an empty directory',
  ERAFT_DATA_DAMAGED: 'make a copy of the data directory, check the disk, then restore the data from a backup',
  ERAFT_LOG_LOST:
    'replace the node (docs/how-to/operate/replace-node.md), and keep its data directory while any shard lacks a quorum. Without other nodes, restore a backup, or run eraft recover --force',
  ERAFT_DATA_VERSION: 'use the eraft version that wrote the data',
  ERAFT_DATA_MISSING: 'check the path, and check that its file system is mounted',
  ERAFT_IO: 'fix the I/O problem described in the error message',
  ERAFT_PORT_IN_USE: 'stop the process that uses the port, or choose another port',
  ERAFT_IDENTITY_MISMATCH:
    'put the original data directory back. If it is lost, add the node as a new member: start it with --join, and without --id and --peers',
  ERAFT_DUPLICATE_NODE: 'stop the duplicate process, and delete its copy of the data directory',
  ERAFT_FAILED:
    'check the log and the disk of the node, then restart it. If the outcome is unknown, read the key before you retry the write',
  ERAFT_CANNOT_APPLY: 'install the version named in the error message, or report a bug',
};
