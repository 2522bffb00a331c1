// The entry point of `npm run test:fuzz`. Fuzzes the selected targets one after another. A target is a named set of
// decoders. Those in TypeScript (`TARGETS`) run in a worker thread, and those in Rust (`RUST_TARGETS`) under libFuzzer.
import { parseArgs } from 'node:util';
import { SEED } from '../support/seeds.js';
import { buildFuzzers, runLibFuzzer } from './libfuzzer.js';
import { RUST_TARGETS, TARGETS } from './targets/index.js';
import { runInThread } from './thread.js';

const ALL_TARGETS = [...Object.keys(TARGETS), ...RUST_TARGETS];
const USAGE = `usage: npm run test:fuzz -- [--executions N] [--seed N] [TARGET…]

  --executions  inputs per target (default 1e6)
  --seed        a positive integer (default: ERAFT_SEED, or 1)
  TARGET        ${ALL_TARGETS.join(', ')} (default: all)
`;

/** Runs the targets and returns the exit code. */
async function main(args: string[]): Promise<number> {
  const { values, positionals } = parseArgs({
    args,
    strict: false,
    options: { executions: { type: 'string' }, seed: { type: 'string' } },
  });
  const { executions: executionsArg = 1e6, seed: seedArg = SEED, ...unknownFlags } = values;
  const [executions, seed] = [Number(executionsArg), Number(seedArg)];
  const targets = positionals.length > 0 ? positionals : ALL_TARGETS;
  const areNumbersValid = [executions, seed].every((value) => Number.isInteger(value) && value > 0 && value < 2 ** 31);
  if (
    !areNumbersValid ||
    Object.keys(unknownFlags).length > 0 ||
    !targets.every((target) => ALL_TARGETS.includes(target))
  ) {
    process.stderr.write(USAGE);
    return 2;
  }
  const rustFuzzerDir = targets.some((target) => RUST_TARGETS.includes(target)) ? await buildFuzzers() : '';
  let exitCode = 0;
  for (const target of targets) {
    const run = { target, seed, executions };
    const result = await (target in TARGETS ? runInThread(run) : runLibFuzzer(run, rustFuzzerDir));
    // An input is accepted if the decoder finds it valid. A finding is a failure, with the input that caused it.
    const acceptedPercent = Math.round((100 * result.accepted) / result.executions);
    const statistics =
      result.findings.length > 0 ? '' : `${Math.round(result.seconds)} s, ${acceptedPercent} % accepted, `;
    process.stdout.write(
      `${target}: ${result.executions} executions, ${statistics}${result.findings.length} findings, seed ${seed}\n`,
    );
    if (result.findings.length === 0) continue;
    process.stdout.write(
      `${result.findings.join('\n')}\nreplay: npm run test:fuzz -- --seed ${seed} --executions ${executions} ${target}\n`,
    );
    exitCode = 1;
  }
  return exitCode;
}

process.exitCode = await main(process.argv.slice(2));
