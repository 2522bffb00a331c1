// Session storage for a Fastify server. Sessions are shared by all server processes, and expire 30 minutes after their
// last use.
//
//   npm install fastify @fastify/cookie
//   PORT=3000 node main.mjs
//   curl -c jar -X POST localhost:3000/sign-in/ada
//   curl -b jar localhost:3000/me
import { randomUUID } from 'node:crypto';
import cookie from '@fastify/cookie';
import { Client } from 'eraft/client';
import Fastify from 'fastify';

const IDLE_MS = 30 * 60_000;

const client = await Client.connect(process.env.ERAFT_ENDPOINTS ?? '127.0.0.1:2460');
const kv = client.as('utf8', 'utf8');
const app = Fastify().register(cookie);

app.post('/sign-in/:user', async (request, reply) => {
  const id = randomUUID(); // a real server must check the password first
  await kv.put(`session/${id}`, JSON.stringify({ user: request.params.user }), { ttlMs: IDLE_MS });
  return reply.setCookie('session', id, { path: '/', httpOnly: true, sameSite: 'lax' }).send({ ok: true });
});

app.get('/me', async (request, reply) => {
  const key = `session/${request.cookies.session}`;
  const [session] = await Promise.all([kv.get(key), kv.touch(key, IDLE_MS)]);
  return session === undefined ? reply.code(401).send({ error: 'sign in first' }) : JSON.parse(session);
});

app.post('/sign-out', async (request, reply) => {
  await kv.delete(`session/${request.cookies.session}`);
  return reply.clearCookie('session').send({ ok: true });
});

console.log(await app.listen({ host: '127.0.0.1', port: Number(process.env.PORT ?? 3000) }));
