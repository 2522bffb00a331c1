// Runs a Rust fuzz target (a named set of decoders) under libFuzzer. The Rust side is in
// native/fuzz/src/guided.rs.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { pathToFileURL } from 'node:url';
import { ROOT } from '../support/sources.js';
import type { FuzzResult, FuzzRun } from './run.js';

const INPUT_BYTES_MAX = 1024;

/**
 * Compiles native/fuzz with coverage instrumentation, and returns the directory that contains one binary per target.
 */
export async function buildFuzzers(): Promise<string> {
  const { run } = await import(pathToFileURL(join(ROOT, 'scripts/lib/commands.mjs')).href);
  const args = ['build', '--release', '--locked', '--workspace', '--bins', '--features', 'eraft-fuzz/libfuzzer'];
  await run('cargo', args, { show: true, env: { RUSTC_WORKSPACE_WRAPPER: join(ROOT, 'native/fuzz/instrument.sh') } });
  return join(ROOT, 'target/release');
}

/**
 * Runs one target.
 *
 * @param binDir - The directory of the binaries. Failing inputs are saved there, as are inputs that increase coverage,
 *   from which the next run starts.
 */
export async function runLibFuzzer({ target, seed, executions }: FuzzRun, binDir: string): Promise<FuzzResult> {
  const program = join(binDir, target);
  const corpus = `${program}-corpus`;
  mkdirSync(corpus, { recursive: true });
  // libFuzzer's timeout is disabled because it uses wall-clock time. The binary detects hangs itself.
  const flags = {
    seed,
    runs: executions,
    max_len: INPUT_BYTES_MAX,
    // The maximum number of consecutive mutations of one input.
    mutate_depth: 2,
    timeout: 0,
    // A threshold in seconds, so high that no input is reported as slow.
    report_slow_units: 2 ** 30,
    // Do not reread the corpus directory during the run.
    reload: 0,
    verbosity: 0,
    print_final_stats: 1,
    artifact_prefix: `${program}-`,
  };
  const child = spawn(program, [corpus, ...Object.entries(flags).map(([name, value]) => `-${name}=${value}`)], {
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  const stop = (): void => void child.kill();
  process.once('exit', stop);
  const [output, [code]] = await Promise.all([text(child.stderr), once(child, 'exit')]);
  process.off('exit', stop);
  const statistic = (name: string): number => Number(new RegExp(`${name}: (\\d+)`).exec(output)?.[1] ?? 0);
  return {
    executions: statistic('executed_units'),
    // The number of inputs that a decoder accepted as valid.
    accepted: statistic('accepted'),
    seconds: statistic('seconds'),
    findings: code === 0 ? [] : [describeFinding(output, program)],
  };
}

/** Describes a failure: its cause, a line to add to the regression inputs in corpus.txt, and how to reproduce it. */
function describeFinding(output: string, program: string): string {
  const file = /Test unit written to (.+)/.exec(output)?.[1];
  if (file === undefined) return output;
  // The binary prints the names of its decoders at startup.
  const names = /^decoders: (.+)/m.exec(output)?.[1]?.split(' ') ?? [];
  const input = readFileSync(file);
  const cause = /panicked at[\s\S]*?(?=\n(note|stack|==))|ERROR: .*/.exec(output)?.[0];
  // The first byte of an input selects the decoder, and the rest is passed to it.
  return `${cause}\nfor test/fuzz/corpus.txt: ${names[(input[0] ?? 0) % names.length]}:${input.toString('hex', 1)}\nto run only this input: ${program} ${file}`;
}
