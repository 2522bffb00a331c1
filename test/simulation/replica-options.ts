import { MiB } from '../../ts/base/limits.js';
import type { KvNodeOptions } from '../../ts/kv/replica.js';
import type { RunOptions } from './options.js';

/** Converts the options of a run to those with which its nodes are opened. */
export function replicaOptions(o: RunOptions): Partial<KvNodeOptions> {
  return {
    electionTimeoutMs: o.electionTimeoutMs,
    heartbeatIntervalMs: o.heartbeatIntervalMs,
    inflightBatchesMax: o.inflightBatchesMax,
    storage: {
      segmentBytes: o.segmentBytes,
      tailBytes: o.tailBytes,
      frameBytesMax: o.frameBytesMax,
      queueBytesMax: o.queueBytesMax,
      flushLogBytes: o.flushLogBytes,
      inlineBytesMax: o.inlineBytesMax,
      resultsBytesMax: o.resultsBytesMax,
      viewsMax: o.viewsMax,
      viewIdleMs: o.viewIdleMs,
      cacheBytes: 1 * MiB,
      // Large enough that `flushLogBytes` triggers first. RocksDB's own flushes are not deterministic.
      memtableBytes: 4 * MiB,
      directIo: false,
    },
    limits: {
      maxLogBytes: o.maxLogBytes,
      maxLogEntries: o.maxLogEntries,
      trailingLogBytes: o.trailingLogBytes,
      snapshotBytesPerSecondMax: o.snapshotBytesPerSecondMax,
      snapshotStreamsMax: o.snapshotStreamsMax,
      inflightMessagesMax: o.inflightMessagesMax,
      inflightBytesMax: o.inflightBytesMax,
      appendBytesMax: o.appendBytesMax,
      uncommittedBytesMax: o.uncommittedBytesMax,
      applyLagBytesMax: o.applyLagBytesMax,
      applyIdleMs: o.applyIdleMs,
      replaceAfterMs: o.replaceAfterMs,
      splitAfterMs: 3_000,
      proposalFramesMax: o.proposalFramesMax,
      readFramesMax: o.readFramesMax,
      waitingFramesMax: o.waitingFramesMax,
      forwardFramesMax: o.forwardFramesMax,
    },
  };
}
