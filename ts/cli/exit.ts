// Exit codes and error output. An error is printed with its cause, the next step, and whether anything was changed.
import { EraftError, type ErrorCode, type ErrorExplanation } from '../base/errors.js';
import { ADVICE } from './error-advice.js';

/** The exit codes, which are documented in docs/reference/errors.md. */
export const EXIT = {
  /** The command succeeded. */
  ok: 0,
  /** The command failed, or found a problem (`status`, `doctor`). The message gives the cause. */
  failure: 1,
  /** A command, option or value is invalid. Nothing was changed. */
  usage: 2,
  /** There is a problem with the data directory, a port, a certificate, a file permission or the version of eraft. */
  environment: 3,
  /** The key does not exist (`get`, `ttl`), a condition was not met (`cas`, `txn`, `bench`), or the lock is taken (`lock`). */
  conditionNotMet: 4,
  /** The outcome is unknown: a write was sent, and may have been applied. */
  outcomeUnknown: 5,
  /** The lock was lost, and its command was stopped. Otherwise `lock` exits with the status of its command. */
  lockLost: 6,
  /** The node has lost part of its log. A restart does not help: replace the node. */
  logLost: 7,
} as const;
export type ExitCode = (typeof EXIT)[keyof typeof EXIT];

const NOTHING_CHANGED = 'nothing was changed';

/** An error in the command line or the configuration, detected before anything was changed. */
export class UsageError extends Error {
  readonly reason: string;
  readonly advice: string;

  constructor(message: string, reason: string, advice: string) {
    super(message);
    this.name = 'UsageError';
    this.reason = reason;
    this.advice = advice;
  }
}

/** Returns the error for an unacceptable value of the flag or argument `name`. */
export function invalidValue(name: string, value: unknown, reason: string, advice = 'correct the value'): UsageError {
  return new UsageError(`invalid value ${JSON.stringify(value)} for ${name}`, reason, advice);
}

/** Converts the error with which the client rejects an invalid argument. Other errors are returned unchanged. */
export function asUsageError(error: unknown, command: string): unknown {
  if (!(error instanceof TypeError || error instanceof RangeError)) return error;
  return new UsageError(`invalid ${command} options`, error.message, `eraft ${command} --help lists the options`);
}

/**
 * Errors caused by the environment (the data directory, ports, certificates or versions) rather than by the request.
 */
const ENVIRONMENT_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'ERAFT_DATA_LOCKED',
  'ERAFT_DATA_MISMATCH',
  'ERAFT_DATA_DAMAGED',
  'ERAFT_DATA_VERSION',
  'ERAFT_VERSION',
  'ERAFT_DATA_MISSING',
  'ERAFT_IO',
  'ERAFT_TLS',
  'ERAFT_PORT_IN_USE',
  'ERAFT_IDENTITY_MISMATCH',
  'ERAFT_DUPLICATE_NODE',
]);

/** Returns whether a system call failed. That is a problem of the machine, and not a bug. */
function isSystemError(error: unknown): error is NodeJS.ErrnoException {
  return error instanceof Error && 'syscall' in error;
}

export function exitCodeOf(error: unknown): ExitCode {
  if (isSystemError(error)) return EXIT.environment;
  if (error instanceof UsageError) return EXIT.usage;
  if (!EraftError.is(error)) return EXIT.failure;
  if (error.outcome === 'unknown') return EXIT.outcomeUnknown;
  if (error.code === 'ERAFT_CONFIG') return EXIT.usage;
  if (error.code === 'ERAFT_LOCK_TAKEN') return EXIT.conditionNotMet;
  if (error.code === 'ERAFT_LOCK_LOST') return EXIT.lockLost;
  if (error.code === 'ERAFT_LOG_LOST') return EXIT.logLost;
  return ENVIRONMENT_ERRORS.has(error.code) ? EXIT.environment : EXIT.failure;
}

/** Formats an error for stderr, including the final newline. */
export function renderError(error: unknown): string {
  if (error instanceof UsageError) {
    const { message: summary, reason, advice } = error;
    return renderExplanation({ summary, reason, advice, impact: NOTHING_CHANGED }, `exit ${EXIT.usage}`);
  }
  if (isSystemError(error)) {
    const advice = error.code === 'EMFILE' ? 'raise the limit on open files (ulimit -n)' : ADVICE.ERAFT_IO;
    return renderExplanation({ summary: error.message, advice }, `ERAFT_IO (exit ${EXIT.environment})`);
  }
  if (!EraftError.is(error)) {
    const stack = error instanceof Error ? (error.stack ?? error.message) : String(error);
    return renderExplanation({ summary: `unexpected error, please report it as a bug: ${stack}` });
  }
  const {
    summary,
    reason = causeUnlessInSummary(error),
    advice = ADVICE[error.code],
    impact = impactOf(error),
  } = error.explanation;
  return renderExplanation({ summary, reason, advice, impact }, `${error.code} (exit ${exitCodeOf(error)})`);
}

/** Lays out the parts of an error, one per line. */
export function renderExplanation({ summary, reason, advice, impact }: ErrorExplanation, code?: string): string {
  const lines = [
    `eraft: ${summary}`,
    reason && `  why:  ${reason}`,
    advice && `  do:   ${advice}`,
    code && `  code: ${impact ? `${code}; ${impact}` : code}`,
  ];
  return `${lines.filter(Boolean).join('\n')}\n`;
}

/** Returns the message of the error's cause, unless printing it would repeat a part of the summary. */
function causeUnlessInSummary({ cause, explanation }: EraftError): string | undefined {
  if (!(cause instanceof Error)) return undefined;
  const text = EraftError.is(cause) ? cause.explanation.summary : cause.message;
  return explanation.summary.includes(text) ? undefined : text;
}

function impactOf({ code, outcome }: EraftError): string | undefined {
  if (outcome === 'unknown') return 'the write may have been applied';
  return outcome === 'not-applied' || ENVIRONMENT_ERRORS.has(code) || code === 'ERAFT_CONFIG'
    ? NOTHING_CHANGED
    : undefined;
}
