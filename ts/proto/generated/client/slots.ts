// Generated from proto/client.fbs by `npm run proto`. Do not edit it by hand.

export const HELLO = { versionMin: 0, versionMax: 1, features: 2, cluster: 3, client: 4 } as const;

export const WELCOME = { version: 0, features: 1, cluster: 2, node: 3, server: 4, keyBytesMax: 5, valueBytesMax: 6, frameBytesMax: 7, batchCommandsMax: 8, inflightBatchesMax: 9 } as const;

export const NODE_ADDRESS = { node: 0, address: 1 } as const;

export const LEADER = { target: 0, endpoints: 1, removed: 2 } as const;

export const CLOSE_READ_SNAPSHOT = { snapshot: 0 } as const;

export const STATUS_REPLY = { json: 0 } as const;

export const JSON_BODY = { json: 0 } as const;

export const BACKUP_SHARD = { snapshot: 0, content: 1 } as const;

export const BACKUP_REQUEST = { action: 0, backup: 1, node: 2, chunkIndex: 3, shard: 4 } as const;

export const BACKUP_REPLY = { node: 0, data: 1 } as const;

export const SHARD_MAP = { version: 0, shards: 1, data: 2 } as const;

export const EXCEEDED_SIZE = { bytes: 0, bytesMax: 1 } as const;

export const ERROR_REPLY = { code: 0, outcome: 1, message: 2, leader: 3, size: 4, shard: 5 } as const;
