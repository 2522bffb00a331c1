// Each web server runs in a single node, so that replication does not hide their difference.
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createAuthority, issueCertificate } from '../../ts/cli/certificate-authority.js';
import { BenchError } from '../lib/errors.js';
import { type Context, defineScenario, keysOption, type StartSystem } from '../runner/scenario.js';
import { Driver } from '../systems/driver.js';
import { EraftCluster } from '../systems/eraft-cluster.js';
import type { Load } from '../systems/load.js';

interface Case {
  readonly load: Load;
  readonly isSecure: boolean;
}

/** Starts a node with TLS and access control. The user is no administrator, who would bypass the per-key checks. */
async function startSecureNode(context: Context, flags: readonly string[]) {
  const authority = await createAuthority();
  const { cert, key } = await issueCertificate(authority, { name: 'eraft-node-1', hosts: ['127.0.0.1'], days: 1 });
  const { dir } = context.workspace.child();
  const root = { tls: { ca: join(dir, 'tls-ca') }, token: randomBytes(24).toString('hex') };
  const files = { 'tls-ca': authority.cert, 'tls-cert': cert, 'tls-key': key, 'root-token-file': root.token };
  for (const [name, content] of Object.entries(files)) writeFileSync(join(dir, name), content, { mode: 0o600 });
  const secure = ['--auth', ...Object.keys(files).flatMap((name) => [`--${name}`, join(dir, name)])];
  const cluster = await EraftCluster.start(context, { nodes: 1, flags: [...flags, ...secure], credentials: root });
  const { users } = await cluster.connect();
  await users.add('bench', { read: [''], write: [''] });
  return { cluster, credentials: { ...root, token: (await users.issue('bench')).token } };
}

async function startNode(context: Context<'keys'>, server: string, isSecure: boolean) {
  const flags = ['--server', server];
  const { cluster, credentials } = isSecure
    ? await startSecureNode(context, flags)
    : { cluster: await EraftCluster.start(context, { nodes: 1, flags }), credentials: {} };
  const driver = await Driver.connect(context, cluster, { keys: context.options.keys, valueBytes: 256 }, credentials);
  await driver.fill(context.options.keys);
  return { cluster, driver };
}

const withServer =
  (server: string): StartSystem<Case, 'keys'> =>
  async (context) => {
    const [plain, secure] = [await startNode(context, server, false), await startNode(context, server, true)];
    return async ({ isSecure, load }, ofCase) => {
      const { cluster, driver } = isSecure ? secure : plain;
      // With one caller per connection, each operation is a message of its own, so a shorter warm-up suffices.
      const sample = await driver.measure(load, { ...ofCase, warmup: Math.ceil(ofCase.warmup / 3) });
      const backend = (await cluster.status())?.nodes[0]?.httpBackend;
      if (backend?.kind !== server) throw new BenchError(`the node does not use ${server}: ${backend?.reason}`);
      return sample;
    };
  };

export default defineScenario({
  summary: 'uWebSockets.js and ws under 64 connections, with and without TLS and access control',
  rounds: 3,
  seconds: 3,
  isDivisible: true,
  options: { keys: keysOption(10_000) },
  cases: {
    'put, plain': { load: { operation: 'put', callers: 64 }, isSecure: false },
    'get, plain': { load: { operation: 'get', callers: 64 }, isSecure: false },
    'put, TLS and token': { load: { operation: 'put', callers: 64 }, isSecure: true },
    'get, TLS and token': { load: { operation: 'get', callers: 64 }, isSecure: true },
  } as Record<string, Case>,
  systems: { uws: withServer('uws'), ws: withServer('ws') },
});
