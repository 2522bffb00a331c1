// Tests how a node serves the static files of the web console, its browser interface.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { gunzipSync } from 'node:zlib';
import { Server } from '../../../ts/server/server.js';
import { HTTP_BACKENDS, http } from '../../support/http.js';

const PATHS = ['/', '/console.js', '/console.css', '/icon.svg'];
const ACCEPTS_GZIP = { 'Accept-Encoding': 'gzip, br' };

for (const backend of HTTP_BACKENDS) {
  test(`the web console's files are under 65 kB gzipped, and are served before the node has started: ${backend}`, async () => {
    await using server = await Server.listen({ server: backend });
    let bytes = 0;
    for (const path of PATHS) {
      const { body } = await http(server.port, path, { headers: ACCEPTS_GZIP });
      assert.deepEqual(gunzipSync(body), (await http(server.port, path)).body);
      bytes += body.length;
    }
    assert.ok(bytes < 65_000, `${bytes} bytes`);
  });

  test(`each file has a strict Content Security Policy, and an ETag that revalidates it: ${backend}`, async () => {
    await using server = await Server.listen({ server: backend });
    for (const path of PATHS) {
      const { headers } = await http(server.port, path, { headers: ACCEPTS_GZIP });
      assert.match(String(headers['content-security-policy']), /^default-src 'none'(?!.*unsafe)/);
      assert.equal((await http(server.port, path, { headers: { 'If-None-Match': String(headers.etag) } })).status, 304);
    }
  });

  test(`a path outside the web console's files is not found: ${backend}`, async () => {
    await using server = await Server.listen({ server: backend });
    assert.equal((await http(server.port, '/../ts/index.js')).status, 404);
  });
}
