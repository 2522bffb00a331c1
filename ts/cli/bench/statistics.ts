// Confidence intervals for the results of benchmarks.

const BISECTION_STEPS = 50;

export function sum(values: Iterable<number>): number {
  let total = 0;
  for (const value of values) total += value;
  return total;
}

/** Integrates cos(x) ** power from 0 to `angle`, with the reduction formula. */
function cosinePowerIntegral(power: number, angle: number): number {
  let integral = power % 2 === 0 ? angle : Math.sin(angle);
  for (let n = 2 + (power % 2); n <= power; n += 2)
    integral = (Math.cos(angle) ** (n - 1) * Math.sin(angle) + (n - 1) * integral) / n;
  return integral;
}

/**
 * Returns the two-sided critical value of Student's t distribution. Substituting t = sqrt(degrees) * tan(x) makes its
 * density proportional to cos(x) ** (degrees - 1).
 */
function criticalValue(degrees: number, confidence: number): number {
  let [low, high] = [0, Math.PI / 2];
  const target = confidence * cosinePowerIntegral(degrees - 1, high);
  for (let step = 0; step < BISECTION_STEPS; step++) {
    const middle = (low + high) / 2;
    if (cosinePowerIntegral(degrees - 1, middle) < target) low = middle;
    else high = middle;
  }
  return Math.sqrt(degrees) * Math.tan(low);
}

/**
 * Returns the mean of independent samples, and its confidence interval by Student's t distribution.
 *
 * @param confidence - For example, 0.99.
 * @throws RangeError if there are fewer than two samples.
 */
export function meanInterval(
  samples: readonly number[],
  confidence: number,
): { mean: number; low: number; high: number } {
  const count = samples.length;
  if (count < 2) throw new RangeError(`a confidence interval needs at least 2 samples, but there are ${count}`);
  const mean = sum(samples) / count;
  const variance = sum(samples.map((sample) => (sample - mean) ** 2)) / (count - 1);
  const margin = criticalValue(count - 1, confidence) * Math.sqrt(variance / count);
  return { mean, low: mean - margin, high: mean + margin };
}
