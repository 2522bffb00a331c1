// Runs one node of the ledger and serves it over HTTP. README.md shows how to start three nodes.
import { createServer } from 'node:http';
import { parseArgs } from 'node:util';
import { ReplicatedStateMachine } from 'eraft';
import { Ledger } from './ledger.mjs';

const { values: flags } = parseArgs({
  options: {
    id: { type: 'string', default: '1' },
    peers: { type: 'string' }, // comma-separated host:port of nodes 1, 2, 3; omit for a single node
    port: { type: 'string', default: '8080' },
    dir: { type: 'string' },
  },
});

const node = await ReplicatedStateMachine.open({
  stateMachine: new Ledger(),
  dir: flags.dir ?? `./ledger-${flags.id}`,
  id: Number(flags.id),
  peers: Object.fromEntries(flags.peers?.split(',').map((address, i) => [i + 1, address]) ?? []),
});
node.on('failed', (error) => {
  throw error;
});

async function handleRequest({ method, url }) {
  const { account, from, to, cents } = Object.fromEntries(new URL(url, 'http://ledger').searchParams);
  if (method !== 'POST') return [200, { balance: await node.query(account) }];
  const result = await node.propose(JSON.stringify({ from, to, cents: Number(cents) }));
  return [result.ok ? 200 : 409, result];
}

const server = createServer(async (request, response) => {
  // `outcome` says whether the failed transfer may still have been applied.
  const [status, body] = await handleRequest(request).catch(({ code, outcome }) => [503, { code, outcome }]);
  response.writeHead(status, { 'content-type': 'application/json' }).end(`${JSON.stringify(body)}\n`);
});

await node.ready();
server.listen(Number(flags.port), '127.0.0.1', () =>
  process.stdout.write(`http://127.0.0.1:${server.address().port}\n`),
);

for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => server.close(() => node.close()));
