import { createLogger, type Logger } from '../../base/logger.js';
import type { RecordEvent } from './event.js';

/** Returns a logger that also records the structured log events of placement, the autopilot and continuous backup. */
export function recordingLogger(logger: Logger, record: RecordEvent): Logger {
  return createLogger((level, message, fields) => {
    logger[level](message, fields);
    const { event, shard, nodes, from, by } = fields ?? {};
    // Without the explicit `node`, the event log would name this node as the subject of a shard's event.
    const subject = { node: undefined, shard: Number(shard) };
    const origin = from === undefined ? '' : ` from shard ${from} (${by})`;
    if (event === 'shard-split')
      record({ type: event, ...subject, message: `a split created shard ${shard}${origin}` });
    else if (event === 'shard-moved')
      record({ type: event, ...subject, message: `shard ${shard} is now on nodes ${nodes}` });
    else if (event === 'vote-moved') record({ type: 'admin', message });
    else if (String(event).startsWith('backup-')) record({ type: event as `backup-${string}`, message });
  });
}
