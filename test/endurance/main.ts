// Entry point of the endurance test: npm run test:endurance -- [--minutes 120] [--seed N]
import { parseArgs } from 'node:util';
import { detectDrift, formatAmount } from '../../bench/soak/verdict.js';
import { SEED } from '../support/seeds.js';
import { runEndurance } from './endurance.js';

/** Long enough for clients to fail over from an unresponsive node, and for its replicas to fall far behind. */
const FAULT_MS_MAX = 30_000;
/** The tolerated growth in open file descriptors. Their number varies with the open SST files and connections. */
const FD_GROWTH_MAX = 32;

const { values } = parseArgs({ options: { minutes: { type: 'string', default: '120' }, seed: { type: 'string' } } });
const seed = Number(values.seed ?? SEED);
const minutes = Number(values.minutes);
const log = (line: string): void => void process.stdout.write(`${line}\n`);

log(`to replay these events: npm run test:endurance -- --minutes ${minutes} --seed ${seed}`);
const samples = await runEndurance({ seed, minutes, faultMsMax: FAULT_MS_MAX, log });
log('no data was lost, and no client saw an error');

const afterWarmUp = samples.slice(Math.ceil(samples.length / 4));
for (const name of ['nodeRssBytes', 'clientRssBytes'] as const) {
  const { verdict, median, growth } = detectDrift({
    name,
    kind: 'rss',
    values: afterWarmUp.map((sample) => sample[name]),
  });
  log(`${name}: ${verdict}; median ${formatAmount('rss', median)}, growth ${formatAmount('rss', growth)}`);
  if (verdict === 'drift') process.exitCode = 1;
}
const [first = 0, last = 0] = [afterWarmUp[0]?.nodeFdCount, afterWarmUp.at(-1)?.nodeFdCount];
log(`file descriptors of the node: from ${first} to ${last}`);
if (last > first + FD_GROWTH_MAX) process.exitCode = 1;
