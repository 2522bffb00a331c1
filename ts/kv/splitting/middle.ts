export interface Weighted {
  readonly key: string;
  readonly weight: number;
}

/** The decision for a shard that exceeds a limit: a split key, or the reason why it cannot be split. */
export type Verdict = { readonly key: string } | { readonly why: string };

/** The preferred and the maximum distance of a split key from the median, as fractions of the total weight. */
const NEAR = 0.1;
export const FAR = 0.25;

/**
 * Returns the shortest split key near the weighted median that has keys on both sides. Returns undefined if a single
 * key has too much of the weight.
 *
 * Split keys are visible to all users. The result is the common prefix of the keys near the median plus one byte, so it
 * reveals little about any key, and tends to fall between prefixes instead of inside one.
 *
 * @param keys - Non-empty keys in ascending order.
 */
export function middleOf(keys: readonly Weighted[]): string | undefined {
  const total = keys.reduce((sum, { weight }) => sum + weight, 0);
  let before = 0;
  const gaps = keys.flatMap(({ key, weight }, i) => {
    before += weight;
    const next = keys[i + 1]?.key ?? key;
    return next === key ? [] : { key: between(key, next), off: Math.abs(before / total - 0.5) };
  });
  gaps.sort((a, b) => a.key.length - b.key.length || a.off - b.off);
  return (gaps.find(({ off }) => off <= NEAR) ?? gaps.find(({ off }) => off <= FAR))?.key;
}

function between(less: string, greater: string): string {
  let same = 0;
  while (less[same] === greater[same]) same++;
  return greater.slice(0, same + 1);
}
