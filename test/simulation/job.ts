// A worker process that runs the seeds which its parent (jobs.ts) sends to it.
import { applySettings, drawOptions } from './options.js';
import type { ProfileSeed } from './run-options.js';
import { runSeed } from './run-seed.js';

export interface Job extends ProfileSeed {
  /** `name=value` overrides of the options that the seed determines. */
  readonly settings: readonly string[];
}

// Ctrl-C reaches every process of the terminal's group. The first one leaves it to the parent to end this worker.
process.once('SIGINT', () => undefined);

process.on('message', ({ profile, seed, settings }: Job) => {
  void runSeed(applySettings(drawOptions(seed, profile), settings)).then((result) => process.send?.(result));
});
