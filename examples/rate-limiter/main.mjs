// A web server that allows five requests per minute from each IP address. The count is shared by all server processes.
//
//   PORT=3000 node main.mjs
//   curl -i localhost:3000
import { createServer } from 'node:http';
import { Client } from 'eraft/client';

const LIMIT = 5;
const WINDOW_MS = 60_000;

const client = await Client.connect(process.env.ERAFT_ENDPOINTS ?? '127.0.0.1:2460');
const kv = client.as('utf8', 'utf8');

const server = createServer(async (request, response) => {
  try {
    // The first request creates the counter and starts the window. The counter expires when the window ends.
    const { value } = await kv.increment(`rate/${request.socket.remoteAddress}`, 1, { ttlMs: WINDOW_MS });
    if (value > LIMIT) response.writeHead(429).end('too many requests\n');
    else response.end(`${LIMIT - value} left\n`);
  } catch (error) {
    response.writeHead(503).end(`${error.message}\n`);
  }
});
server.listen(Number(process.env.PORT ?? 3000), '127.0.0.1', () =>
  console.log(`http://127.0.0.1:${server.address().port}`),
);
