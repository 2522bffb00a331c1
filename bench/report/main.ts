// npm run bench:report: runs the benchmarks that the documentation shows, and regenerates their tables and charts.
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { benchCommand, runBench, runIfMain } from '../lib/command.js';
import { warmupOption } from '../lib/eraft-load.js';
import { renderFiles } from './page.js';
import { measurePart, PARTS, type ReportOptions, readResults, updateResults } from './results.js';

const ROOT = join(import.meta.dirname, '../../..');
export const RESULTS_FILE = join(ROOT, 'bench/report/results.json');
const STEPS = [...PARTS, 'render'];

export function main(argv: readonly string[]): Promise<number> {
  const description = 'measure eraft and etcd, and regenerate the tables and charts of the benchmarks page';
  const command = benchCommand('report', description, STEPS, { rounds: 3, seconds: 3 }).addOption(warmupOption());
  return runBench<ReportOptions>(command, argv, async (options, context) => {
    const { only = STEPS, json = RESULTS_FILE } = options;
    const parts = PARTS.filter((part) => only.includes(part));
    await updateResults(json, parts, (part) => measurePart(part, options, context));
    if (!only.includes('render')) return;
    const files = renderFiles(readResults(json), (path) => readFileSync(join(ROOT, path), 'utf8'));
    for (const [path, text] of files) writeFileSync(join(ROOT, path), text);
    return 0;
  });
}

await runIfMain(import.meta.url, main);
