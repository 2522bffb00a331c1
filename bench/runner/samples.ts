// Combines the samples of several measurements.
import type { Figures, Sample } from './scenario.js';

export const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

export const mean = (values: readonly number[]): number => sum(values) / values.length;

export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  return mean(sorted.slice((sorted.length - 1) >> 1, (sorted.length >> 1) + 1));
}

/** Returns the keys of all records, in the order of their first appearance. */
export const keysOf = (records: readonly (object | undefined)[]): string[] => [
  ...new Set(records.flatMap((record) => Object.keys(record ?? {}))),
];

/**
 * Applies `combine` to each figure separately. A thread that a sample lacks has used no CPU time in it. Only the first
 * timeline is kept.
 */
export function combineSamples(samples: readonly Sample[], combine: (values: readonly number[]) => number): Sample {
  const combineFigures = (all: readonly (Figures | undefined)[], missing: readonly number[] = []): Figures =>
    Object.fromEntries(keysOf(all).map((name) => [name, combine(all.flatMap((each) => each?.[name] ?? missing))]));
  const figures = samples.map((sample) => sample.figures);
  const threads = samples.map((sample) => sample.threads);
  const details = samples.map((sample) => sample.details);
  const combineRow = (label: string) => [label, combineFigures(details.map((rows) => rows?.[label]))] as const;
  return {
    figures: combineFigures(figures),
    ...(threads.some(Boolean) && { threads: combineFigures(threads, [0]) }),
    ...(details.some(Boolean) && { details: Object.fromEntries(keysOf(details).map(combineRow)) }),
    ...(samples[0]?.timeline && { timeline: samples[0].timeline }),
  };
}

/** Returns the threads that use at least 3 % of the CPU time. */
export function busyThreads(threads: Figures): Figures {
  const minimum = 0.03 * sum(Object.values(threads));
  return Object.fromEntries(Object.entries(threads).filter(([, micros]) => micros >= minimum));
}
