// The entry point of `npm run test:fuzz`. Fuzzes the selected targets one after another.
import { parseArgs } from 'node:util';
import { SEED } from '../support/seeds.js';
import { buildFuzzers, runLibFuzzer } from './libfuzzer.js';
import { RUST_TARGETS, TARGETS } from './targets/index.js';
import { runInThread } from './thread.js';

const ALL = [...Object.keys(TARGETS), ...RUST_TARGETS];
const USAGE = `usage: npm run test:fuzz -- [--executions N] [--seed N] [TARGET…]

  --executions  inputs per target (default 1e6)
  --seed        a positive integer (default: ERAFT_SEED, or 1)
  TARGET        ${ALL.join(', ')} (default: all)
`;

/** Runs the targets and returns the exit code. */
async function main(args: string[]): Promise<number> {
  const { values, positionals } = parseArgs({
    args,
    strict: false,
    options: { executions: { type: 'string' }, seed: { type: 'string' } },
  });
  const { executions: count = 1e6, seed: given = SEED, ...unknown } = values;
  const [executions, seed] = [Number(count), Number(given)];
  const targets = positionals.length > 0 ? positionals : ALL;
  const areNumbers = [executions, seed].every((each) => Number.isInteger(each) && each > 0 && each < 2 ** 31);
  if (!areNumbers || Object.keys(unknown).length > 0 || !targets.every((target) => ALL.includes(target))) {
    process.stderr.write(USAGE);
    return 2;
  }
  const folder = targets.some((target) => RUST_TARGETS.includes(target)) ? await buildFuzzers() : '';
  let code = 0;
  for (const target of targets) {
    const run = { target, seed, executions };
    const done = await (target in TARGETS ? runInThread(run) : runLibFuzzer(run, folder));
    const share = Math.round((100 * done.accepted) / done.executions);
    const figures = done.findings.length > 0 ? '' : `${Math.round(done.seconds)} s, ${share} % accepted, `;
    process.stdout.write(
      `${target}: ${done.executions} executions, ${figures}${done.findings.length} findings, seed ${seed}\n`,
    );
    if (done.findings.length === 0) continue;
    process.stdout.write(
      `${done.findings.join('\n')}\nreplay: npm run test:fuzz -- --seed ${seed} --executions ${executions} ${target}\n`,
    );
    code = 1;
  }
  return code;
}

process.exitCode = await main(process.argv.slice(2));
