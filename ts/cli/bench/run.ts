// One run of `eraft bench`: connect, prefill the keys, then warm up and measure at each rate.
import { setTimeout as delay } from 'node:timers/promises';
import { Client, type ClientOptions } from '../../client/client.js';
import type { KeyValue } from '../../client/key-value.js';
import type { Io } from '../io.js';
import { LoadGenerator, prefillKeys } from './load-generator.js';
import { OperationSource } from './operation-source.js';
import type { BenchPlan, Sweep } from './plan.js';
import { Recorder } from './recorder.js';
import { type BenchResult, type BenchResults, buildResult, formatDuration, startInterval } from './report.js';
import { runSweep } from './sweep.js';
import { Timeline, type TimelineSample } from './timeline.js';
import { warmupCondition } from './warmup.js';

/** How often a phase checks whether it is over. It divides a second, so that a phase ends on time. */
const CHECK_INTERVAL_MS = 250;

/** The progress line on stderr. It is updated every second on a terminal, and printed every ten seconds otherwise. */
class ProgressLine {
  readonly #io: Io;
  readonly #intervalMs: number;
  #lastShownAt = performance.now();

  constructor(io: Io) {
    this.#io = io;
    this.#intervalMs = io.stderr.isTTY === true ? 1_000 : 10_000;
  }

  isDue(): boolean {
    return performance.now() - this.#lastShownAt >= this.#intervalMs;
  }

  show(text: string): void {
    this.#lastShownAt = performance.now();
    this.#io.stderr.write(this.#io.stderr.isTTY === true ? `\r\x1b[2K${text}` : `${text}\n`);
  }

  clear(): void {
    if (this.#io.stderr.isTTY === true) this.#io.stderr.write('\r\x1b[2K');
  }
}

/** Runs the benchmark. Ctrl-C ends it early, and the results so far are returned. */
export async function runBench(
  plan: BenchPlan,
  sweep: Sweep,
  io: Io,
  credentials: Pick<ClientOptions, 'token' | 'tls'> = {},
): Promise<{ results: BenchResults; interrupted: boolean }> {
  const clients = await Promise.all(
    Array.from({ length: plan.connections }, () =>
      Client.connect(plan.endpoints, { timeoutMs: plan.timeoutMs, ...credentials }),
    ),
  );
  const progress = new ProgressLine(io);
  const interrupt = new AbortController();
  const onSignal = (): void => interrupt.abort();
  process.once('SIGINT', onSignal);
  try {
    if (plan.fill && plan.workload !== 'put') {
      await prefillKeys(plan, clients, (done) => {
        if (progress.isDue()) progress.show(`filling: ${done} of ${plan.keys} keys`);
      });
    }
    const source = new OperationSource(plan);
    const measureStep = (step: BenchPlan) => measure(step, clients, source, progress, interrupt.signal);
    const results = await runSweep(plan, sweep, measureStep, interrupt.signal);
    return { results, interrupted: interrupt.signal.aborted };
  } finally {
    process.removeListener('SIGINT', onSignal);
    progress.clear();
    await Promise.all(clients.map((client) => client.close({ timeoutMs: 1_000 })));
  }
}

/** Warms up and measures at one rate. */
export async function measure(
  plan: BenchPlan,
  clients: readonly KeyValue[],
  source: OperationSource,
  progress: Pick<ProgressLine, 'isDue' | 'show'>,
  interrupt: AbortSignal,
): Promise<BenchResult> {
  const warmupRecorder = new Recorder();
  const recorder = new Recorder();
  const loadGenerator = new LoadGenerator(plan, clients, warmupRecorder, source);
  let running: Promise<void> | undefined;
  await new Promise<void>((resolve, reject) => {
    running = loadGenerator.run(resolve);
    running.catch(reject);
  });
  await sampleUntil('warm-up', warmupCondition(plan, warmupRecorder), warmupRecorder, progress, interrupt);
  loadGenerator.setRecorder(recorder);
  const finishInterval = startInterval();
  const timeline = await sampleUntil(
    plan.rate > 0 ? `${plan.workload} at ${plan.rate}/s` : plan.workload,
    (elapsedMs) => elapsedMs >= plan.seconds * 1_000,
    recorder,
    progress,
    interrupt,
  );
  const interrupted = interrupt.aborted;
  // The operations in flight belong to the measurement. Otherwise a stall at its end would leave no trace.
  loadGenerator.stop();
  await running;
  return { ...buildResult(plan, recorder, finishInterval(), loadGenerator.backlogMax), timeline, interrupted };
}

/** Shows the progress of a phase until it is over, and returns its timeline. */
async function sampleUntil(
  phase: string,
  isOver: (elapsedMs: number) => boolean,
  recorder: Recorder,
  progress: Pick<ProgressLine, 'isDue' | 'show'>,
  interrupt: AbortSignal,
): Promise<TimelineSample[]> {
  const started = performance.now();
  const timeline = new Timeline(recorder);
  while (!interrupt.aborted) {
    const elapsedMs = performance.now() - started;
    timeline.sampleIfDue(elapsedMs);
    const sample = timeline.samples.at(-1);
    if (sample && progress.isDue()) progress.show(`${phase} ${formatSample(sample)}  errors ${recorder.errors}`);
    if (isOver(elapsedMs)) break;
    const untilNextCheckMs = CHECK_INTERVAL_MS - (elapsedMs % CHECK_INTERVAL_MS);
    await delay(untilNextCheckMs, undefined, { signal: interrupt }).catch(() => undefined);
  }
  return timeline.samples;
}

function formatSample({ seconds, perSecond, p50Us = 0, p99Us = 0 }: TimelineSample): string {
  return `${seconds} s  ${perSecond}/s  p50 ${formatDuration(p50Us)}  p99 ${formatDuration(p99Us)}`;
}
