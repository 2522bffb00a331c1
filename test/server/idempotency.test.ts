// Tests that a request with an Idempotency-Key is executed once, even if it is repeated concurrently, after a restart
// or at another node. The key has the form `<session>-<sequence>`: a client session (Raft thesis, §6.3) from POST
// /v1/sessions, and the number of the write in that session. The session itself is written as `<id>-<secret>`.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Client } from '../../ts/client/client.js';
import { KvNode } from '../../ts/kv/kv-node.js';
import { Server } from '../../ts/server/server.js';
import { TEST_TIMEOUT_MS, withTempDir } from '../support/directories.js';
import { HTTP_BACKENDS, type HttpResponse, http, httpJson } from '../support/http.js';
import { freePort } from '../support/ports.js';
import { startServedNode, stopServedNode, withServedNode } from '../support/served-node.js';

interface ResponseBody {
  readonly code?: string;
  readonly outcome?: string;
  readonly retryable?: boolean;
  readonly revision: number;
  readonly value: number;
  readonly length: number;
  readonly ok: boolean;
  readonly failed: readonly unknown[];
}

type JsonResponse = HttpResponse & { readonly json: ResponseBody };

async function openSession(port: number): Promise<string> {
  const opened = await httpJson<{ session: string; idempotencyKey: string }>(port, '/v1/sessions', { method: 'POST' });
  assert.equal(opened.status, 201);
  assert.equal(opened.json.idempotencyKey, `${opened.json.session}-1`);
  return opened.json.session;
}

function write(port: number, idempotencyKey: string, method: string, path: string, body = ''): Promise<JsonResponse> {
  return httpJson<ResponseBody>(port, path, { method, body, headers: { 'Idempotency-Key': idempotencyKey } });
}

/** Adds 5 to the key `n`. */
function increment(port: number, idempotencyKey: string): Promise<JsonResponse> {
  return write(port, idempotencyKey, 'POST', '/v1/kv/n?op=increment', '5');
}

for (const backend of HTTP_BACKENDS) {
  describe(`Idempotency-Key on ${backend}`, { timeout: TEST_TIMEOUT_MS }, () => {
    test('concurrent duplicates are executed once and get the same response', () =>
      withServedNode(backend, async ({ server: { port } }) => {
        const session = await openSession(port);
        const duplicates = await Promise.all(Array.from({ length: 10 }, () => increment(port, `${session}-1`)));
        for (const duplicate of duplicates)
          assert.deepEqual([duplicate.status, duplicate.json], [200, duplicates[0]?.json]);
        assert.equal(duplicates[0]?.json.value, 5);
        // The header value may also be quoted.
        assert.equal((await increment(port, `"${session}-2"`)).json.value, 10);
        assert.equal((await increment(port, `${session}-1`)).json.value, 5);
        assert.equal((await http(port, '/v1/kv/n')).body.toString(), '10');
      }));

    test('a retry returns the original result for every kind of write, including failed writes', () =>
      withServedNode(backend, async ({ server: { port } }) => {
        const session = await openSession(port);
        const firstResponses: JsonResponse[] = [];
        const sendAll = async (): Promise<JsonResponse[]> => {
          const transaction = JSON.stringify({ when: [{ key: 'k', exists: true }], ops: [{ increment: 'm', by: 2 }] });
          const failing = JSON.stringify({ when: [{ key: 'k', value: 'no' }], ops: [{ delete: 'k' }] });
          return [
            await write(port, `${session}-1`, 'PUT', '/v1/kv/k', 'v'),
            await write(port, `${session}-2`, 'POST', '/v1/kv/k?op=append', 'w'),
            await write(port, `${session}-3`, 'POST', '/v1/kv/k?op=increment', '1'),
            await write(port, `${session}-4`, 'POST', '/v1/transact', transaction),
            await write(port, `${session}-5`, 'POST', '/v1/transact', failing),
            await write(port, `${session}-6`, 'DELETE', '/v1/kv/gone'),
          ];
        };
        firstResponses.push(...(await sendAll()));
        assert.deepEqual(
          firstResponses.map((response) => response.status),
          [200, 200, 409, 200, 409, 200],
        );
        assert.equal(firstResponses[1]?.json.length, 2);
        assert.equal(firstResponses[2]?.json.code, 'ERAFT_NOT_A_NUMBER');
        assert.deepEqual(firstResponses[4]?.json.failed, [
          { index: 0, current: { key: 'k', value: 'vw', revision: firstResponses[1]?.json.revision } },
        ]);
        assert.deepEqual(
          (await sendAll()).map((response) => response.json),
          firstResponses.map((response) => response.json),
        );
        assert.equal((await http(port, '/v1/kv/m')).body.toString(), '2');
        assert.equal((await http(port, '/v1/kv/k')).body.toString(), 'vw');
      }));

    test('a sequence gap, an unknown session, a malformed key and an outdated key are rejected without a write', () =>
      withServedNode(backend, async ({ server: { port } }) => {
        const session = await openSession(port);
        const gap = await increment(port, `${session}-2`);
        assert.deepEqual([gap.status, gap.json.code, gap.json.outcome], [409, 'ERAFT_SEQUENCE_GAP', 'not-applied']);
        // Prefixing digits changes the session's id to one that does not exist.
        const unknownSession = await increment(port, `1000${session}-1`);
        assert.deepEqual([unknownSession.status, unknownSession.json.code], [409, 'ERAFT_SESSION_EXPIRED']);
        const zeroSecret = '0'.repeat(16);
        for (const malformedKey of [
          '6f1c3a52-uuid',
          '1',
          '1-1',
          `${session}-0`,
          `-${session}-1`,
          // An all-zero secret is reserved for "no session".
          `1-${zeroSecret}-1`,
          // The session id exceeds the largest safe integer.
          `${'9'.repeat(17)}${session}-1`,
        ]) {
          const refused = await increment(port, malformedKey);
          assert.deepEqual([refused.status, refused.json.code], [400, 'ERAFT_BAD_REQUEST'], malformedKey);
        }
        assert.equal((await http(port, '/v1/kv/n')).status, 404);
        // A session keeps only the results of its last 16 writes, so the result for sequence number 1 is forgotten.
        for (let n = 1; n <= 40; n += 1) assert.equal((await increment(port, `${session}-${n}`)).status, 200);
        const old = await increment(port, `${session}-1`);
        assert.deepEqual([old.status, old.json.code], [409, 'RESULT_FORGOTTEN']);
        assert.equal((await increment(port, `${session}-40`)).json.value, 200);
      }));

    test("a guessed session id does not give access to another client's session", () =>
      withServedNode(backend, async ({ server: { port, address } }) => {
        const client = (await Client.connect(address)).as('utf8', 'utf8');
        // The first write opens the client's session. The loop below guesses the session's id, but not its secret.
        await client.put('k', 'first');
        for (let id = 1; id <= 4; id++) {
          const guessed = await write(port, `${id}-${'1'.repeat(16)}-2`, 'PUT', '/v1/kv/k', 'theirs');
          assert.ok(
            // An id that exists gets 403 with SESSION_FOREIGN. Any other id is reported as expired.
            ['SESSION_FOREIGN', 'ERAFT_SESSION_EXPIRED'].includes(guessed.json.code ?? ''),
            guessed.body.toString(),
          );
          if (guessed.status === 403) assert.equal(guessed.json.outcome, 'not-applied');
        }
        await client.put('k', 'second');
        assert.equal(await client.get('k'), 'second');
        await client.close();
      }));

    test('a retry after a restart returns the original result', () =>
      withTempDir(async (dir) => {
        let served = await startServedNode(backend, dir);
        try {
          const session = await openSession(served.server.port);
          const first = await increment(served.server.port, `${session}-1`);
          await stopServedNode(served);
          served = await startServedNode(backend, dir);
          const retry = await increment(served.server.port, `${session}-1`);
          assert.deepEqual(retry.json, first.json);
          assert.equal((await increment(served.server.port, `${session}-2`)).json.value, 10);
        } finally {
          await stopServedNode(served);
        }
      }));
  });
}

test('a retry at another node returns the original result, also after the leader stops', () =>
  withTempDir(async (dir) => {
    const peers = Object.fromEntries(
      await Promise.all([1, 2, 3].map(async (id) => [id, `127.0.0.1:${await freePort()}`])),
    );
    const cluster = await Promise.all([1, 2, 3].map((id) => startNode(dir, id, peers)));
    try {
      const session = await openSession(cluster[0]?.server.port ?? 0);
      const responses: JsonResponse[] = [];
      for (const { server } of cluster) responses.push(await increment(server.port, `${session}-1`));
      for (const response of responses) assert.deepEqual([response.status, response.json], [200, responses[0]?.json]);
      const leader = cluster.find(({ node }) => node.service.leader.id === node.id);
      assert.ok(leader);
      await stopServedNode({ dir, ...leader });
      for (const { server, node } of cluster.filter((served) => served !== leader)) {
        let retry = await increment(server.port, `${session}-1`);
        while (retry.status !== 200) {
          assert.equal(retry.json.retryable, true, retry.body.toString());
          retry = await increment(server.port, `${session}-1`);
        }
        assert.deepEqual(retry.json, responses[0]?.json);
        // Checks that the surviving node knows a leader.
        await node.ready(10_000);
      }
    } finally {
      for (const served of cluster) await stopServedNode({ dir, ...served });
    }
  }));

async function startNode(dir: string, id: number, peers: Record<number, string>) {
  const server = await Server.listen();
  const node = await KvNode.open({ dir: `${dir}/${id}`, id, peers, clientAddress: server.address });
  server.serve(node);
  await node.ready(20_000);
  return { server, node };
}
