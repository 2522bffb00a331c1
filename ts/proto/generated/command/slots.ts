// Generated from proto/command.fbs by `npm run proto`. Do not edit it by hand.

export const COMMAND_BATCH = { session: 0, sequence: 1, acknowledged: 2, secret: 3, commands: 4, data: 5, system: 6 } as const;

export const RESULT_BATCH = { status: 0, firstRevision: 1, count: 2, lastSequence: 3, results: 4, data: 5 } as const;

export const READ_BATCH = { consistency: 0, flags: 1, minRevision: 2, keyLengths: 3, data: 4, snapshotId: 5, system: 6, redis: 7 } as const;

export const READ_RESULT = { revision: 0, entries: 1, data: 2, logTime: 3, redis: 4 } as const;

export const SCAN_REQUEST = { consistency: 0, minRevision: 1, first: 2, end: 3, reverse: 4, keysOnly: 5, limit: 6, pageBytes: 7, snapshotId: 8, system: 9, skipLocks: 10, skipCollections: 11, query: 12, openSnapshot: 13, redis: 14 } as const;

export const SCAN_PAGE = { revision: 0, more: 1, snapshotId: 2, entries: 3, data: 4, logTime: 5 } as const;

export const CHANGE_REQUEST = { position: 0, first: 1, end: 2, nextUnsentKey: 3, kinds: 4, pageBytes: 5, keysOnly: 6, longPoll: 7, cluster: 8 } as const;

export const CHANGE_PAGE = { position: 0, last: 1, nextUnsentKey: 2, changes: 3, logTime: 4 } as const;
