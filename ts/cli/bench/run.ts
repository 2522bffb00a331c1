// One run of `eraft bench`: connect, prefill the keys, warm up and measure.
import { setTimeout as delay } from 'node:timers/promises';
import { Client, type ClientOptions } from '../../client/client.js';
import type { Io } from '../io.js';
import { LoadGenerator, prefillKeys } from './load-generator.js';
import type { BenchPlan } from './plan.js';
import { Recorder } from './recorder.js';
import { type BenchResult, buildResult, formatDuration, startInterval } from './report.js';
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

/** Runs the benchmark. Ctrl-C ends it early, and the result so far is returned. */
export async function runBench(
  plan: BenchPlan,
  io: Io,
  credentials: Pick<ClientOptions, 'token' | 'tls'> = {},
): Promise<BenchResult> {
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
    return await measure(plan, clients, progress, interrupt.signal);
  } finally {
    process.removeListener('SIGINT', onSignal);
    progress.clear();
    await Promise.all(clients.map((client) => client.close({ timeoutMs: 1_000 })));
  }
}

async function measure(
  plan: BenchPlan,
  clients: readonly Client[],
  progress: ProgressLine,
  interrupt: AbortSignal,
): Promise<BenchResult> {
  const warmupRecorder = new Recorder();
  const loadGenerator = new LoadGenerator(plan, clients, warmupRecorder);
  const running = loadGenerator.run();
  await showProgressUntil('warm-up', warmupCondition(plan, warmupRecorder), warmupRecorder, progress, interrupt);
  const recorder = new Recorder();
  loadGenerator.setRecorder(recorder);
  const finishInterval = startInterval();
  await showProgressUntil(
    plan.workload,
    (elapsedMs) => elapsedMs >= plan.seconds * 1_000,
    recorder,
    progress,
    interrupt,
  );
  const { backlogMax } = loadGenerator;
  const result = buildResult(plan, recorder, finishInterval(), backlogMax);
  loadGenerator.stop();
  await running;
  return result;
}

async function showProgressUntil(
  phase: string,
  isOver: (elapsedMs: number) => boolean,
  recorder: Recorder,
  progress: ProgressLine,
  interrupt: AbortSignal,
): Promise<void> {
  const started = performance.now();
  let lastShownAt = started;
  while (!interrupt.aborted) {
    const elapsedMs = performance.now() - started;
    if (isOver(elapsedMs)) return;
    await delay(CHECK_INTERVAL_MS - (elapsedMs % CHECK_INTERVAL_MS), undefined, { signal: interrupt }).catch(
      () => undefined,
    );
    if (!progress.isDue()) continue;
    const { operations, p50Us, p99Us } = recorder.takeRecent();
    const perSecond = Math.round((operations * 1_000) / Math.max(1, performance.now() - lastShownAt));
    lastShownAt = performance.now();
    const elapsed = Math.round((lastShownAt - started) / 1_000);
    progress.show(
      `${phase} ${elapsed} s  ${perSecond}/s  p50 ${formatDuration(p50Us)}  p99 ${formatDuration(p99Us)}  errors ${recorder.errors}`,
    );
  }
}
