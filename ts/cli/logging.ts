// The logger of a node. It writes to stderr, as text or as JSON (using pino). Repeated messages are rate-limited,
// except for debug lines and audit lines.

import { systemClock } from '../base/clock.js';
import { AUDIT_MESSAGE, createLogger, type Logger, type LogLevel, SILENT_LOGGER } from '../base/logger.js';
import { blankOutControls, escapeControls } from './io.js';
import { pino } from './libraries/pino.js';
import { LogRateLimiter, REPEATS_MAX } from './log-rate-limiter.js';
import { openLogWriter } from './log-writer.js';

type LineFormatter = (level: LogLevel, message: string, fields: object | undefined) => string;

/** Fields that are added to every JSON line. The text format omits them. */
export interface LogContext {
  /** The node id. Set once the data directory is open. */
  node?: number;
}

const LEVELS: readonly LogLevel[] = ['debug', 'info', 'warn', 'error'];
/** The message that is logged in place of dropped lines. */
const DROPPED_LINES_MESSAGE = 'log lines were dropped: standard error was not being read, or its disk was full';

/** @param format - `auto` selects text on a terminal and JSON otherwise. */
export function openLogger(
  minLevel: LogLevel | 'silent',
  format: 'text' | 'json' | 'auto',
  context: LogContext,
  repeatsMax = REPEATS_MAX,
): Logger {
  if (minLevel === 'silent') return SILENT_LOGGER;
  const isText = format === 'text' || (format === 'auto' && process.stderr.isTTY === true);
  const formatLine = isText ? formatTextLine : createJsonFormatter(context);
  const writer = openLogWriter((lines) => formatLine('warn', DROPPED_LINES_MESSAGE, { lines }));
  const rateLimiter = new LogRateLimiter(repeatsMax, systemClock({ keepAlive: false }), (...line) =>
    writer.write(formatLine(...line)),
  );
  // Queue the rate limiter's held-back lines before the writer's own exit listener writes the queue synchronously.
  process.prependListener('exit', () => {
    writer.pause();
    rateLimiter.endWindow();
  });
  const enabledLevels = LEVELS.slice(LEVELS.indexOf(minLevel));
  const logger = createLogger((level, message, fields) => {
    const isEnabled = enabledLevels.includes(level);
    if (message === AUDIT_MESSAGE) writer.writeAudit(formatLine(level, message, fields));
    else if (isEnabled && level === 'debug') writer.write(formatLine(level, message, fields));
    else if (isEnabled) rateLimiter.log(level, message, fields);
  });
  return {
    ...logger,
    get dropped() {
      return writer.dropped;
    },
    get suppressed() {
      return rateLimiter.suppressed;
    },
  };
}

/** Uses pino only to format: it writes each line synchronously to `write`, which captures it. */
function createJsonFormatter(context: LogContext): LineFormatter {
  let line = '';
  const write = (text: string): void => {
    line = text;
  };
  const log = pino({ level: 'debug', base: {}, formatters: { level: (level) => ({ level }) } }, { write });
  return (level, message, fields) => {
    log[level]({ ...context, ...serializeFields(fields) }, message);
    return process.stderr.isTTY === true ? escapeControls(line, '\n') : line;
  };
}

/**
 * Formats a line that starts with the time of day. Control characters are replaced, so that untrusted input cannot
 * forge log lines or inject terminal escape sequences.
 */
const formatTextLine: LineFormatter = (level, message, fields) => {
  const time = new Date().toISOString().slice(11, 23); // HH:mm:ss.sss
  const { node: _, ...otherFields } = serializeFields(fields);
  return `${time} ${level.padEnd(5)} ${escapeControls(blankOutControls(message + formatFields(otherFields)))}\n`;
};

/** Converts Error values to strings, because `JSON.stringify` omits their messages. */
function serializeFields(fields: object | undefined): Record<string, unknown> {
  const out: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(fields ?? {})) {
    out[name] = value instanceof Error ? ('code' in value ? `${value.code}: ${value.message}` : value.message) : value;
  }
  return out;
}

function formatFields(fields: Record<string, unknown>): string {
  return Object.entries(fields)
    .map(([name, value]) => `  ${name}=${typeof value === 'string' ? value : JSON.stringify(value)}`)
    .join('');
}
