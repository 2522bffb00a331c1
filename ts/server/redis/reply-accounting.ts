// Bounds the size of a reply that is assembled from many reads, such as that of MGET or KEYS.
import { MiB } from '../../base/limits.js';
import { bulk, type Reply, throwRedisError, toByteString } from './replies.js';
import type { Session } from './session.js';

export const REPLY_BYTES_MAX = 64 * MiB;

/**
 * Runs `build` for a reply that needs many reads. Until `build` ends, each value passed to `encodeValue` counts against
 * REPLY_BYTES_MAX and against the connection's memory usage.
 */
export async function withReplyAccounting(
  { connection }: Session,
  build: (encodeValue: (bytes: Uint8Array) => Reply) => Promise<Reply>,
): Promise<Reply> {
  let [accountedBytes, isFinished] = [0, false];
  try {
    return await build((bytes) => {
      if (accountedBytes > REPLY_BYTES_MAX || connection.isClosed || isFinished)
        throwRedisError(`ERR the reply would exceed ${REPLY_BYTES_MAX} bytes; request fewer keys`);
      const reply = bulk(toByteString(bytes));
      accountedBytes += reply.length;
      connection.trackMemory(reply.length);
      return reply;
    });
  } finally {
    isFinished = true;
    connection.trackMemory(-accountedBytes);
  }
}
