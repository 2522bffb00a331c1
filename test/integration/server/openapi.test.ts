// Compares the OpenAPI description with the routes and parameters that the server has.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sharedCounts } from '../../../ts/server/common/shared-counts.js';
import { describeApi } from '../../../ts/server/http/openapi.js';
import { buildRoutes } from '../../../ts/server/http/routes.js';
import { DEFAULT_SERVER_LIMITS } from '../../../ts/server/limits.js';
import { httpJson } from '../../support/http.js';
import { withServedNode } from '../../support/served-node.js';
import { readText } from '../../support/sources.js';

const OPERATIONS = Object.entries(describeApi().paths).flatMap(([path, methods]) =>
  Object.entries(methods).map(([method, operation]) => ({ path, method: method.toUpperCase(), ...operation })),
);

test('the description lists exactly the routes of the server, and the reference mentions each', () => {
  const routes = [...buildRoutes({ limits: DEFAULT_SERVER_LIMITS, counts: sharedCounts() })].flatMap(
    ([path, { handlers }]) =>
      [...handlers.keys()].filter((method) => method !== 'HEAD').map((method) => `${method} ${path}`),
  );
  const withKeyInPath = routes.filter((route) => route.endsWith(' /v1/kv')).map((route) => `${route}/{key}`);
  assert.deepEqual(
    OPERATIONS.map(({ method, path }) => `${method} ${path}`).sort(),
    [...routes, ...withKeyInPath].sort(),
  );
  assert.equal(new Set(OPERATIONS.map(({ operationId }) => operationId)).size, OPERATIONS.length);
  for (const { path } of OPERATIONS) assert.ok(readText('docs/reference/http.md').includes(path), path);
});

test('each operation lists exactly the query parameters that the server accepts', () =>
  withServedNode('ws', async ({ server: { port } }) => {
    for (const { path, method, parameters, operationId } of OPERATIONS) {
      if (!path.startsWith('/v1/')) continue; // Probes ignore their query.
      const accepted = new Set<string>();
      for (const op of operationId === 'changeUsers' ? ['op=issue', 'op=revoke'] : ['']) {
        const { json } = await httpJson<{ message: string }>(port, `${path}?unknown&${op}`, { method });
        for (const name of json.message.split('allowed: ')[1]?.split(', ') ?? []) accepted.add(name);
      }
      const names = parameters.filter((parameter) => parameter.in === 'query').map(({ name }) => name);
      assert.deepEqual(accepted, new Set(names.length > 0 ? names : ['none']), operationId);
    }
  }));
