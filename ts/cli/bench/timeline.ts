// Samples throughput and latency once per second, for the progress line and for the charts of a report.
import type { Recorder } from './recorder.js';

/** The figures of the period since the previous sample. It has no latencies if no operation succeeded. */
export interface TimelineSample {
  /** The end of the period, in whole seconds since the start of the measurement. */
  readonly seconds: number;
  readonly perSecond: number;
  readonly errorsPerSecond: number;
  readonly p50Us?: number;
  readonly p99Us?: number;
}

export class Timeline {
  readonly samples: TimelineSample[] = [];
  readonly #recorder: Recorder;
  #previous = { elapsedMs: 0, errors: 0 };

  constructor(recorder: Recorder) {
    this.#recorder = recorder;
  }

  /** Adds a sample if a new second has begun since the previous one. */
  sampleIfDue(elapsedMs: number): void {
    const previous = this.#previous;
    const seconds = Math.floor(elapsedMs / 1_000);
    if (seconds * 1_000 <= previous.elapsedMs) return;
    const { errors } = this.#recorder;
    const { operations, ...latencies } = this.#recorder.takeRecent();
    const rateOf = (count: number): number => Math.round((count * 1_000) / (elapsedMs - previous.elapsedMs));
    this.samples.push({
      seconds,
      perSecond: rateOf(operations),
      errorsPerSecond: rateOf(errors - previous.errors),
      ...(operations > 0 && latencies),
    });
    this.#previous = { elapsedMs, errors };
  }
}
