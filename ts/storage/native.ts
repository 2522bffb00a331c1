// The only file that loads the native addon. `#native` resolves from the package root ("imports" in package.json), so
// sources and compiled files load the same addon.

import { createRequire } from 'node:module';
import { ERRORS, EraftError, type ErrorCode } from '../base/errors.js';

type Addon = typeof import('#native');
/** The Rust storage engine of one open data directory. */
export type Engine = InstanceType<Addon['Engine']>;
export type {
  EngineDamage,
  EngineDescriptor,
  EngineDigest,
  EngineDurable,
  EngineGroup,
  EngineIdentity,
  EngineOptions,
  EngineSnapshot,
  EngineSplitChild,
  EngineStats,
  EngineTombstone,
  EngineTxnLock,
} from '#native';

/** In a CommonJS bundle, `import.meta` is empty and `__filename` is the path of the bundle. */
const require = createRequire(import.meta.url ?? __filename);

/**
 * Tried in order. The second one is for a copy of eraft that a bundler has included in an application: it finds the
 * addon in an eraft package that is installed next to the bundle.
 */
const ADDON_SPECIFIERS = ['#native', 'eraft/native'];

/**
 * Returns the native addon, and loads it on the first call.
 *
 * @throws {@link EraftError} `ERAFT_CONFIG` if no addon is available for this platform.
 */
export function loadAddon(): Addon {
  const causes: unknown[] = [];
  for (const specifier of ADDON_SPECIFIERS) {
    try {
      return require(specifier) as Addon;
    } catch (cause) {
      causes.push(cause);
    }
  }
  throw new EraftError('ERAFT_CONFIG', describeLoadFailure(causes), { cause: causes[0] });
}

/**
 * Loads the addon, and returns its CPU helpers for busy polling: one yields to another thread, and the other tells
 * whether the process has enough CPUs to poll.
 */
export function loadOsScheduler(): Pick<Addon, 'yieldCpu' | 'hasSpareCpus'> {
  return loadAddon();
}

/**
 * Explains why the addon failed to load. `#native` is defined by eraft's own package.json, so if no specifier resolves,
 * this code must have been bundled. Installing the platform's addon package would then not help.
 */
function describeLoadFailure(causes: readonly unknown[]): string {
  const platform = `${process.platform}-${process.arch}`;
  const bundled = causes.every((cause) => NOT_FOUND_CODES.has((cause as NodeJS.ErrnoException).code ?? ''));
  const [reason, advice] = bundled
    ? [
        'eraft was bundled, and a bundle cannot contain native code',
        'install eraft where the bundle runs, or leave it out of the bundle (esbuild: --external:eraft)',
      ]
    : [
        firstLine(causes[0]),
        `npm install eraft-${platform}${process.platform === 'linux' ? '-gnu' : ''} (npm skips it with --omit=optional, and sometimes because of an npm bug), or build it from source: npm run build`,
      ];
  return `eraft: the native addon cannot be loaded on ${platform}\n  why:  ${reason}\n  do:   ${advice}\n  code: ERAFT_CONFIG; nothing was changed`;
}

const NOT_FOUND_CODES = new Set([
  'MODULE_NOT_FOUND',
  'ERR_PACKAGE_IMPORT_NOT_DEFINED',
  'ERR_PACKAGE_PATH_NOT_EXPORTED',
]);

function firstLine(cause: unknown): string {
  return (cause instanceof Error ? cause.message : String(cause)).split('\n', 1)[0] ?? '';
}

/**
 * Converts an error from the addon to an `EraftError` if it has an eraft code, and returns any other value unchanged. A
 * native call that throws has had no effect, so the outcome is `not-applied`.
 */
export function toEraftError(error: unknown): unknown {
  if (!(error instanceof Error) || EraftError.is(error)) return error;
  const { code } = error as { code?: unknown };
  if (typeof code !== 'string' || !Object.hasOwn(ERRORS, code)) return error;
  return new EraftError(code as ErrorCode, error.message, { cause: error, outcome: 'not-applied' });
}

/** Runs a native call, and rethrows its errors as `EraftError`. */
export function callNative<T>(call: () => T): T {
  try {
    return call();
  } catch (error) {
    throw toEraftError(error);
  }
}
