// Isolates eraft from exceptions in user-supplied event listeners and loggers.
import type { EventEmitter } from 'node:events';
import { createLogger, type Logger } from './logger.js';

/** Emits an event. An exception from a listener is rethrown later as an uncaught exception, not into the caller. */
export function emitSafely(events: EventEmitter, name: string, ...args: readonly unknown[]): void {
  runIsolated(() => events.emit(name, ...args));
}

/** Wraps a user's logger so that its exceptions are rethrown later as uncaught exceptions, not into the caller. */
export function safeLogger(logger: Logger): Logger {
  return createLogger((level, message, fields) => runIsolated(() => logger[level](message, fields)));
}

function runIsolated(callback: () => unknown): void {
  try {
    callback();
  } catch (error) {
    queueMicrotask(() => {
      throw error;
    });
  }
}
