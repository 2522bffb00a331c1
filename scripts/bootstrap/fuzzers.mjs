// Compiles native/fuzz with the usual toolchain, in the usual target folder: RocksDB and all other crates are used as they are.
import { cpSync, readdirSync } from 'node:fs';
import { basename, join } from 'node:path';
import { BUILD, cargoEnvironment, ROOT, TARGET } from './paths.mjs';
import { run } from './run.mjs';
import { withTargetLock } from './steps.mjs';

/** @returns the folder with a program for each target */
export async function buildFuzzers(progress) {
  const folder = join(BUILD, 'fuzz');
  const env = { ...cargoEnvironment(), RUSTC_WORKSPACE_WRAPPER: join(ROOT, 'native/fuzz/instrument.sh') };
  const args = ['build', '--release', '--locked', '--workspace', '--bins', '--features', 'eraft-fuzz/libfuzzer'];
  await withTargetLock(progress, async () => {
    await progress.step('fuzzers of Rust', async () => void (await run('cargo', args, { cwd: ROOT, env })));
    const names = readdirSync(join(ROOT, 'native/fuzz/fuzz_targets')).map((file) => basename(file, '.rs'));
    for (const name of names) cpSync(join(TARGET, 'release', name), join(folder, name));
  });
  return folder;
}
