// The only file that loads the native addon. `#native` and `#require-addon` resolve from the package root ("imports" in
// package.json), so sources and compiled files load the same addon.

import { getSystemErrorName, types } from 'node:util';
import { requireAddon, requireBesideAddon } from '#require-addon';
import { EraftError, type ErrorExplanation, isErrorCode } from '../base/errors.js';
import { currentTarget, describeLoadFailure } from './load-failure.js';

type Addon = typeof import('#native');
/** The Rust storage engine of one open data directory. */
export type Engine = InstanceType<Addon['Engine']>;
export type * from '#native';

/**
 * Returns the native addon, and loads it on the first call.
 *
 * @throws {@link EraftError} `ERAFT_CONFIG` if no addon is available for this platform.
 */
export function loadAddon(): Addon {
  try {
    return requireAddon();
  } catch (cause) {
    throw new EraftError('ERAFT_CONFIG', describeLoadFailure(cause, currentTarget(), requireBesideAddon), { cause });
  }
}

/**
 * Loads the addon, and returns its CPU helpers. They yield to another thread, tell whether the process has enough CPUs
 * for busy polling, and count the CPUs that it may use.
 */
export function loadOsScheduler(): Pick<Addon, 'yieldCpu' | 'hasSpareCpus' | 'usableCpus'> {
  return loadAddon();
}

/**
 * Returns the file descriptor of a new listening socket that shares its port with others (`SO_REUSEPORT`). The caller
 * must close it.
 *
 * @param isFirst - If true, no other socket may be listening on the port yet.
 * @throws An error whose `code` is that of the system, such as `EADDRINUSE`.
 */
export function listenOnSharedPort(ipAddress: string, port: number, isFirst: boolean): { fd: number; port: number } {
  const [result = 0, boundPort = 0] = loadAddon().listenOnSharedPort(ipAddress, port, isFirst);
  if (result >= 0) return { fd: result, port: boundPort };
  const code = getSystemErrorName(result);
  throw Object.assign(new Error(`listen ${code}`), { code });
}

/** Returns a function that identifies the socket of a response of uWebSockets.js, or returns null if it cannot. */
export function loadSocketIdentifier(): (response: object) => number | null {
  return loadAddon().wrappedAddress;
}

/**
 * Returns the free pages of glibc's heap to the operating system, and does nothing with other C libraries. It runs on
 * another thread, but locks each arena in turn, so any thread that allocates may have to wait.
 */
export function trimNativeHeap(): Promise<void> {
  return loadAddon().trimNativeHeap();
}

/** Sets glibc's `M_MMAP_THRESHOLD` and `M_TRIM_THRESHOLD` (see mallopt(3)), and does nothing with other C libraries. */
export function setNativeHeapThresholds(mmapBytes: number, trimBytes: number): void {
  loadAddon().setNativeHeapThresholds(mmapBytes, trimBytes);
}

/**
 * Converts an error from the addon to an `EraftError` if it has an eraft code, and returns any other value unchanged. A
 * native call that throws has had no effect, so the default outcome is `not-applied`. The addon sends the explanation
 * as JSON, in the message.
 */
export function toEraftError(error: unknown, outcome: 'not-applied' | 'unknown' = 'not-applied'): unknown {
  // `instanceof` would fail in a test runner such as Jest, which runs this code with its own `Error` class.
  if (!types.isNativeError(error) || EraftError.is(error)) return error;
  const { code } = error as { code?: unknown };
  if (!isErrorCode(code)) return error;
  return new EraftError(code, JSON.parse(error.message) as ErrorExplanation, { outcome });
}

/** Like `callNative`, for a call that returns a promise. */
export async function awaitNative<T>(call: () => Promise<T>): Promise<T> {
  try {
    return await call();
  } catch (error) {
    throw toEraftError(error);
  }
}

/** Runs a native call, and rethrows its errors as `EraftError`. */
export function callNative<T>(call: () => T): T {
  try {
    return call();
  } catch (error) {
    throw toEraftError(error);
  }
}
