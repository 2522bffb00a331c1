// A child process that writes to eraft at a steady rate while nodes fail. bench/etcd/go/writes does the same for etcd.
//
// Its arguments are the endpoints and the rate. For each line on standard input, it prints the `WriterStats` since the
// previous line as JSON.
import { createInterface } from 'node:readline';
import { Client } from '../../ts/client/client.js';
import { runIfMain } from '../lib/command.js';
import { SteadyLoad } from '../soak/steady-load.js';
import { WriteGapTracker } from './write-gap-tracker.js';
import { WRITER_CONFIG } from './writer.js';

async function main([endpoints = '', rate = '']: readonly string[]): Promise<number> {
  const { clients: connections, timeoutMs, ...sizes } = WRITER_CONFIG;
  const connect = (): Promise<Client> => Client.connect(endpoints, { timeoutMs });
  const clients = await Promise.all(Array.from({ length: connections }, connect));
  const tracker = new WriteGapTracker();
  const plan = {
    ...sizes,
    workload: 'put',
    endpoints: [endpoints],
    timeoutMs,
    connections,
    inFlight: WRITER_CONFIG.outstanding / connections,
    rate: Number(rate),
    seconds: 0,
    warmupSeconds: 0,
    distribution: 'uniform',
    readPercent: 0,
    consistency: 'linearizable',
    fill: false,
    seed: 1,
  } as const;
  const load = new SteadyLoad(plan, clients, tracker);
  for await (const _ of createInterface({ input: process.stdin }))
    process.stdout.write(`${JSON.stringify(tracker.takeStats())}\n`);
  await load.stop();
  await Promise.all(clients.map((client) => client.close()));
  return 0;
}

await runIfMain(import.meta.url, main);
