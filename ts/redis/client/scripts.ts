// Replaces the sources of scripts with their SHA-256 digests, under which shards store them (store/redis/scripts.rs).
// Redis's own SHA-1 is not used, because two different sources can be made to have the same one.
import { createHash } from 'node:crypto';
import { fromLatin1 } from '../../base/bytes.js';
import { KiB } from '../../base/limits.js';

type Args = readonly Buffer[];

/** The state machine rejects a larger source (native/redis/src/arguments.rs). */
export const SCRIPT_BYTES_MAX = 512 * KiB;
/** A shorter source is logged with each call, which costs less than storing it. */
const STORED_BYTES_MIN = 512;
export const DIGEST_BYTES = 32;

/** The names of the commands that run a script. Use these very buffers: `storedSourceOf` compares them with `===`. */
export const EVAL: Readonly<Record<'eval' | 'eval_ro', Buffer>> = {
  eval: fromLatin1('eval'),
  eval_ro: fromLatin1('eval_ro'),
};
const EVALSHA = fromLatin1('evalsha');
const EVALSHA_RO = fromLatin1('evalsha_ro');

/** Returns the source of the script that a command runs, if shards store that script. */
export function storedSourceOf(args: Args): Buffer | undefined {
  if (args[0] !== EVAL.eval && args[0] !== EVAL.eval_ro) return undefined;
  const bytes = args[1]?.length ?? 0;
  return bytes >= STORED_BYTES_MIN && bytes <= SCRIPT_BYTES_MAX ? args[1] : undefined;
}

export class ScriptDigests {
  readonly #bySource = new WeakMap<Buffer, Buffer>();

  /** Returns the command as it is logged. */
  replaceSource(args: Args): Args {
    const source = storedSourceOf(args);
    if (source === undefined) return args;
    const digest = this.#bySource.get(source) ?? createHash('sha256').update(source).digest();
    this.#bySource.set(source, digest);
    return args.toSpliced(0, 2, args[0] === EVAL.eval ? EVALSHA : EVALSHA_RO, digest);
  }
}
