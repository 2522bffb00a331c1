// Runs a TypeScript fuzz target (a named set of decoders) in a worker thread, so that the main thread can detect and
// report an input that hangs. The worker runs this same file.
import { once } from 'node:events';
import { parentPort, Worker, workerData } from 'node:worker_threads';
import { fuzz } from './fuzzer.js';
import type { FuzzResult, FuzzRun } from './run.js';
import { TARGETS } from './targets/index.js';

/**
 * The CPU time after which an input counts as a hang. With wall-clock time, a process that is merely suspended or short
 * of CPU would appear to hang.
 */
const HANG_SECONDS = 10;
/** Of the inputs that a decoder accepts as valid, one in this many gets the slow invariant checks. */
const CHECK_INVARIANTS_EVERY = 32;
/** Larger than any input that a mutation sequence can produce. */
const INPUT_BYTES_MAX = 64 * 1024;

/** The worker's current input, in memory that it shares with the main thread. */
interface SharedProgress {
  /**
   * `[0]` is the number of inputs so far, `[1]` the index of the current decoder, and `[2]` the current input's length.
   */
  readonly counters: Uint32Array;
  readonly input: Uint8Array;
}

function cpuSeconds(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1e6;
}

export async function runInThread(run: FuzzRun): Promise<FuzzResult> {
  const shared: SharedProgress = {
    counters: new Uint32Array(new SharedArrayBuffer(12)),
    input: new Uint8Array(new SharedArrayBuffer(INPUT_BYTES_MAX)),
  };
  const startCpuSeconds = cpuSeconds();
  const worker = new Worker(new URL(import.meta.url), {
    workerData: { run, shared },
    resourceLimits: { maxOldGenerationSizeMb: 256 },
  });
  let [lastCount, lastProgressSeconds] = [0, startCpuSeconds];
  const watchdog = setInterval(() => {
    const count = Atomics.load(shared.counters, 0);
    if (count !== lastCount) [lastCount, lastProgressSeconds] = [count, cpuSeconds()];
    else if (cpuSeconds() - lastProgressSeconds > HANG_SECONDS)
      worker.emit('error', new Error('the decoder hangs on an input'));
  }, 1_000);
  try {
    const [result] = await once(worker, 'message');
    return { ...result, seconds: cpuSeconds() - startCpuSeconds };
  } catch (error) {
    // The worker hung or crashed. Report its current input as a line for corpus.txt, the list of regression inputs.
    const [executions = 0, decoderIndex = 0, length] = shared.counters;
    const corpusLine = `${Object.keys(TARGETS[run.target] ?? {})[decoderIndex]}:${Buffer.from(shared.input.subarray(0, length)).toString('hex')}`;
    return {
      executions,
      accepted: 0,
      seconds: cpuSeconds() - startCpuSeconds,
      findings: [`${error}\nfor test/fuzz/corpus.txt: ${corpusLine}`],
    };
  } finally {
    clearInterval(watchdog);
    await worker.terminate();
  }
}

async function fuzzTarget(
  { target, seed, executions: totalExecutions }: FuzzRun,
  { counters, input }: SharedProgress,
): Promise<Omit<FuzzResult, 'seconds'>> {
  Error.stackTraceLimit = 0; // Capturing stack traces would dominate the run time.
  const decoders = Object.entries(TARGETS[target] ?? {});
  const result = { executions: 0, accepted: 0, findings: [] as string[] };
  const onInput = (bytes: Buffer): void => {
    input.set(bytes);
    counters[2] = bytes.length;
    counters[0] = ++result.executions;
  };
  for (const [decoderIndex, [name, decoder]] of decoders.entries()) {
    counters[1] = decoderIndex;
    try {
      const { accepted } = await fuzz(name, decoder, {
        seed,
        executions: totalExecutions / decoders.length,
        checkEvery: CHECK_INVARIANTS_EVERY,
        onInput,
      });
      result.accepted += accepted;
    } catch (error) {
      result.findings.push((error as Error).message);
    }
  }
  return result;
}

// The worker's entry point. On the main thread `parentPort` is null, so nothing runs.
parentPort?.postMessage(await fuzzTarget(workerData.run, workerData.shared));
