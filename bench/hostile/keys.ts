// Constants that the processes of bench:hostile share.

/** The kinds of abusive behaviour; attacker.ts implements them. */
export const ATTACK_KINDS = [
  'reads',
  'ranges',
  'scans',
  'downloads',
  'appends',
  'scripts',
  'collisions',
  'sorted',
] as const;

/**
 * The store is split here. Scripts without keys run in the first shard, which they block by design, as they would block
 * a Redis server. Except for `SCRIPT_SHARD_PREFIX`, all keys are in the second shard.
 */
export const SPLIT_KEY = 'a';
/** The key with a 1 MiB value, which the `reads` attack reads. */
export const LARGE_KEY = 'large';
/** The key that the `appends` attack extends. */
export const APPEND_KEY = 'target';
/** The prefix of the keys that the `ranges` attack deletes. */
export const RANGE_PREFIX = 'range-';
/** The prefix of the keys that the well-behaved client reads. */
export const SMALL_PREFIX = 'small-';
/** The prefix of the keys that the well-behaved client reads in the shard of the scripts. It sorts before `SPLIT_KEY`. */
export const SCRIPT_SHARD_PREFIX = '0-';
export const SMALL_KEYS = 1_000;
