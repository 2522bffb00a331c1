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
const sessions = client.namespace('session/').as('utf8', 'json');
const app = Fastify().register(cookie);

app.post('/sign-in/:user', async (request, reply) => {
  const id = randomUUID(); // a real server must check the password first
  await sessions.put(id, { user: request.params.user }, { ttlMs: IDLE_MS });
  return reply.setCookie('session', id, { path: '/', httpOnly: true, sameSite: 'lax' }).send({ ok: true });
});

app.get('/me', async (request, reply) => {
  const id = request.cookies.session;
  const [session] = id ? await Promise.all([sessions.get(id), sessions.touch(id, IDLE_MS)]) : [];
  return session ?? reply.code(401).send({ error: 'sign in first' });
});

app.post('/sign-out', async (request, reply) => {
  if (request.cookies.session) await sessions.delete(request.cookies.session);
  return reply.clearCookie('session').send({ ok: true });
});

console.log(await app.listen({ host: '127.0.0.1', port: Number(process.env.PORT ?? 3000) }));
