const FACTOR_MAX = 8;

/** Scales the timeouts of a step that each retry repeats from its start, so that a slow step eventually succeeds. */
export class TimeoutScale {
  /** The caller multiplies its timeout by this. */
  factor = 1;

  onTimeout(): void {
    this.factor = Math.min(FACTOR_MAX, 2 * this.factor);
  }

  /** Resets the factor only if the step has met the unscaled timeout. Otherwise every other attempt would time out. */
  onSuccess(elapsedMs: number, unscaledTimeoutMs: number): void {
    if (elapsedMs <= unscaledTimeoutMs) this.factor = 1;
  }
}

/** One `TimeoutScale` for each kind of step, so that a quick kind does not reset the timeout of a slow kind. */
export class TimeoutScales<Kind> {
  readonly #byKind = new Map<Kind, TimeoutScale>();

  of(kind: Kind): TimeoutScale {
    const scale = this.#byKind.get(kind) ?? new TimeoutScale();
    this.#byKind.set(kind, scale);
    return scale;
  }
}
