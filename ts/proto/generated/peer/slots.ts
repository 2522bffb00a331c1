// Generated from proto/peer.fbs by `npm run proto`. Do not edit it by hand.

export const DURABLE_POSITION = { group: 0, replica: 1, index: 2 } as const;

export const HELLO = { version: 0, levelMax: 1, bootstrapId: 2, node: 3, directoryId: 4, to: 5, clientAddress: 6, peerAddress: 7, uninitialized: 8, knownDirectoryId: 9, frameBytesMax: 10, incarnation: 11, cluster: 12, knownIncarnation: 13, confirmedIncarnation: 14, labels: 15, durablePosition: 16 } as const;

export const REFUSAL = { code: 0, subjectNode: 1, reason: 2 } as const;

export const RAFT_FRAME = { messages: 0 } as const;

export const FORWARD = { request: 0, deadlineMs: 1, relayTo: 2, user: 3 } as const;

export const SNAPSHOT_OFFER = { transfer: 0, group: 1, term: 2, index: 3, logTerm: 4, id: 5, bytes: 6 } as const;

export const SNAPSHOT_ACK = { kind: 0, group: 1, transfer: 2, nextChunk: 3, code: 4, reason: 5 } as const;

export const SNAPSHOT_CHUNK = { transfer: 0, number: 1, group: 2 } as const;
