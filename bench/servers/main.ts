// npm run bench:servers: compares uWebSockets.js with ws, with and without TLS and access control.
import { benchCommand, type CommonOptions, runBench, runIfMain, selectNames } from '../lib/command.js';
import { type WarmupOptions, warmupOption } from '../lib/eraft-load.js';
import { renderMachine } from '../lib/machine.js';
import { renderTable, writeJson } from '../lib/report.js';
import { measureBackends, SECURITY_CASES, SERVERS_SECONDS, serversTable } from './backends.js';

export function main(argv: readonly string[]): Promise<number> {
  const description = 'compare uWebSockets.js with ws, with and without TLS and access control';
  const defaults = { rounds: 3, seconds: SERVERS_SECONDS };
  const command = benchCommand('servers', description, SECURITY_CASES, defaults).addOption(warmupOption());
  return runBench<CommonOptions & WarmupOptions>(command, argv, async (options, context) => {
    const rows = await measureBackends(selectNames(SECURITY_CASES, options.only), options, context);
    process.stdout.write(`\n${renderMachine(context.report.machine)}\n${renderTable(...serversTable(rows))}`);
    writeJson(options.json, { ...context.report, rows });
    return 0;
  });
}

await runIfMain(import.meta.url, main);
