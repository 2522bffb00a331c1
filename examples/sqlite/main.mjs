// Runs one node of a replicated SQLite database, and serves it over HTTP. It needs `npm install libsql`.
// docs/how-to/operate/state-machine.md shows how to start three nodes, and how to replace one.
import { createServer } from 'node:http';
import { ReplicatedStateMachine } from 'eraft';
import { Stock } from './stock.mjs';

const number = Number(process.argv[2]);
const addressOf = (n) => `127.0.0.1:${2680 + n}`;
const peers = { 1: addressOf(1), 2: addressOf(2), 3: addressOf(3) };

const node = await ReplicatedStateMachine.open({
  stateMachine: new Stock(`./node-${number}/state`),
  dir: `./node-${number}/raft`,
  ...(number in peers ? { id: number, peers } : { join: Object.values(peers), peerListen: addressOf(number) }),
});
node.on('failed', (error) => {
  throw error;
});

const routes = {
  'GET /stock': ({ item }) => node.query(item),
  'POST /stock': ({ item, change }) => node.propose(JSON.stringify({ item, change: Number(change) })),
  'POST /snapshot': () => node.snapshot().then(() => 'done'),
  'POST /replace': ({ id }) => node.cluster.replace(Number(id), node.id),
};

const server = createServer(async ({ method, url }, response) => {
  try {
    const { pathname, searchParams } = new URL(url, 'http://stock');
    const route = routes[`${method} ${pathname}`];
    if (route === undefined) response.writeHead(404).end();
    else response.end(`${JSON.stringify(await route(Object.fromEntries(searchParams)))}\n`);
  } catch ({ code, outcome, message }) {
    response.writeHead(503).end(`${JSON.stringify({ code, outcome, message })}\n`);
  }
});

await node.ready();
server.listen(8090 + number, '127.0.0.1', () => process.stdout.write(`node ${node.id} is ready\n`));
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => server.close(() => node.close()));
