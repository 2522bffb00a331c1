// Entry point of the endurance test:
// npm run test:endurance -- [--minutes 120] [--seed N] [--fault-seconds 30] [--keep]
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { SEED } from '../support/seeds.js';
import { EnduranceCluster } from './cluster.js';
import { EnduranceRun, formShards } from './endurance.js';
import { EVENT_TIMEOUT_MS } from './events.js';
import { Report } from './report.js';

const { values } = parseArgs({
  options: {
    minutes: { type: 'string', default: '120' },
    seed: { type: 'string', default: String(SEED) },
    // Long enough for clients to fail over from an unresponsive node, and for its replicas to fall far behind.
    'fault-seconds': { type: 'string', default: '30' },
    keep: { type: 'boolean', default: false },
  },
});
const [minutes, seed, faultSeconds] = [Number(values.minutes), Number(values.seed), Number(values['fault-seconds'])];
assert.ok(minutes >= 0 && seed >= 0 && faultSeconds >= 0, '--minutes, --seed and --fault-seconds take a number');
/** The interval of full backups and of background checks. Even a short run has several, and sees backups expire. */
const intervalMs = Math.round(Math.min(Math.max((minutes * 60_000) / 10, 15_000), 120_000));

const report = new Report();
const cluster = new EnduranceCluster(report, intervalMs);

async function run(): Promise<void> {
  if (!(await report.step('start the cluster', EVENT_TIMEOUT_MS, () => cluster.open()))) return;
  const adminClient = await cluster.connect();
  await formShards(adminClient);
  const options = { seed, minutes, faultMsMax: faultSeconds * 1_000, fullBackupEveryMs: intervalMs };
  await new EnduranceRun(options, report, cluster, adminClient).run();
}

const interrupted = new Promise((_, reject) => process.once('SIGINT', reject).once('SIGTERM', reject));
process.on('uncaughtException', (error) => report.fail('uncaught exception', error));
// The run continues if its terminal or pipe is closed, because the timeline has all output.
process.stdout.on('error', () => undefined);

report.log(`to repeat: npm run test:endurance -- --minutes ${minutes} --seed ${seed} --fault-seconds ${faultSeconds}`);
report.log(`the logs and the data are in ${report.dir}`);
await Promise.race([run(), interrupted]).catch((error) => report.fail('the run', error));
const hasPassed = report.failureCount === 0;
report.logSummary();
await cluster.close();
if (hasPassed && !values.keep) rmSync(report.dir, { recursive: true });
// This also ends the clients, and any step that has timed out.
process.exit(hasPassed ? 0 : 1);
