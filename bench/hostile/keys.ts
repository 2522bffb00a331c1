// Constants that the processes of bench:hostile share.

/** The kinds of abusive behaviour; attacker.ts implements them. */
export const ATTACK_KINDS = ['reads', 'ranges', 'scans', 'downloads', 'appends'] as const;

export const LARGE_KEY = 'large';
export const TARGET_KEY = 'target';
export const RANGE_PREFIX = 'range-';
export const SMALL_PREFIX = 'small-';
export const SMALL_KEYS = 1_000;
