// Runs a TypeScript fuzz target in a worker thread, so that the main thread can detect and report an input that hangs.
import { once } from 'node:events';
import { parentPort, Worker, workerData } from 'node:worker_threads';
import { fuzz } from './fuzzer.js';
import type { Outcome, Run } from './outcome.js';
import { TARGETS } from './targets/index.js';

/**
 * The CPU time after which an input counts as a hang. With wall-clock time, a stopped or starved process would look
 * like one.
 */
const HANG_SECONDS = 10;
const EXAMINE_EVERY = 32;
/** Larger than any input that a mutation sequence can produce. */
const INPUT_BYTES_MAX = 64 * 1024;

/** The worker's current input, in memory that it shares with the main thread. */
interface Shared {
  /** The number of inputs so far, the index of the current decoder, and the length of the current input. */
  readonly numbers: Uint32Array;
  readonly input: Uint8Array;
}

function cpuSeconds(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1e6;
}

export async function runInThread(run: Run): Promise<Outcome> {
  const shared: Shared = {
    numbers: new Uint32Array(new SharedArrayBuffer(12)),
    input: new Uint8Array(new SharedArrayBuffer(INPUT_BYTES_MAX)),
  };
  const started = cpuSeconds();
  const worker = new Worker(new URL(import.meta.url), {
    workerData: { run, shared },
    resourceLimits: { maxOldGenerationSizeMb: 256 },
  });
  let [seen, since] = [0, started];
  const watch = setInterval(() => {
    const count = Atomics.load(shared.numbers, 0);
    if (count !== seen) [seen, since] = [count, cpuSeconds()];
    else if (cpuSeconds() - since > HANG_SECONDS) worker.emit('error', new Error('the decoder hangs on an input'));
  }, 1_000);
  try {
    const [outcome] = await once(worker, 'message');
    return { ...outcome, seconds: cpuSeconds() - started };
  } catch (error) {
    const [executions = 0, place = 0, length] = shared.numbers;
    const line = `${Object.keys(TARGETS[run.target] ?? {})[place]}:${Buffer.from(shared.input.subarray(0, length)).toString('hex')}`;
    return {
      executions,
      accepted: 0,
      seconds: cpuSeconds() - started,
      findings: [`${error}\nfor test/fuzz/corpus.txt: ${line}`],
    };
  } finally {
    clearInterval(watch);
    await worker.terminate();
  }
}

async function work(
  { target, seed, executions: all }: Run,
  { numbers, input }: Shared,
): Promise<Omit<Outcome, 'seconds'>> {
  Error.stackTraceLimit = 0; // Capturing stack traces would dominate the run time.
  const decoders = Object.entries(TARGETS[target] ?? {});
  const outcome = { executions: 0, accepted: 0, findings: [] as string[] };
  const onInput = (bytes: Buffer): void => {
    input.set(bytes);
    numbers[2] = bytes.length;
    numbers[0] = ++outcome.executions;
  };
  for (const [place, [name, decoder]] of decoders.entries()) {
    numbers[1] = place;
    try {
      const { accepted } = await fuzz(name, decoder, {
        seed,
        executions: all / decoders.length,
        examineEvery: EXAMINE_EVERY,
        onInput,
      });
      outcome.accepted += accepted;
    } catch (error) {
      outcome.findings.push((error as Error).message);
    }
  }
  return outcome;
}

parentPort?.postMessage(await work(workerData.run, workerData.shared));
