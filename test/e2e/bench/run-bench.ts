import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { Workspace } from '../../../bench/lib/workspace.js';
import { type Results, readResults } from '../../../bench/runner/results.js';
import { ROOT } from '../../support/sources.js';

/** Runs `npm run bench` without its build step. */
export async function runBench(...args: string[]): Promise<{ code: unknown; output: string; results?: Results }> {
  await using workspace = Workspace.create('test');
  const json = join(workspace.dir, 'results.json');
  const [name = '', ...options] = args;
  const command = [join(ROOT, 'build/bench/main.js'), name, '--json', json, ...options];
  const result = await new Promise<{ code: unknown; output: string }>((resolve) =>
    execFile(process.execPath, command, (error, out, err) =>
      resolve({ code: error ? error.code : 0, output: err + out }),
    ),
  );
  return { ...result, ...(existsSync(json) && { results: readResults(json) }) };
}
