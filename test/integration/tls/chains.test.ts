// Tests certificate chains with an intermediate CA, as external authorities issue them, and certificate renewal with
// `eraft cert`.
//
// Needs: openssl
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { EXIT } from '../../../ts/cli/exit.js';
import { loadTls } from '../../../ts/tls/load.js';
import { eraft } from '../../support/cli.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, firstLine, rejectionMessage } from '../../support/messages.js';
import { storeTest } from '../../support/stores.js';

const assertGolden = goldenFile(import.meta.url);

storeTest('a node rejects its own certificate chain if its peers would reject it', async (_, dir) => {
  // Writes `name`.crt and `name`.key, and returns the certificate. An empty `issuer` makes it self-signed.
  const issueCertificate = (name: string, issuer: string, ...extensions: string[]): string => {
    const baseArgs = `req -config /dev/null -x509 -newkey ed25519 -nodes -subj /CN=${name} -keyout ${name}.key -out ${name}.crt`;
    const issuerArgs = issuer === '' ? [] : ['-CA', `${issuer}.crt`, '-CAkey', `${issuer}.key`];
    execFileSync(
      'openssl',
      [...baseArgs.split(' '), ...issuerArgs, ...extensions.flatMap((extension) => ['-addext', extension])],
      {
        cwd: dir,
        stdio: 'pipe',
      },
    );
    return readFileSync(join(dir, `${name}.crt`), 'utf8');
  };
  const ca = issueCertificate('root', '', 'basicConstraints=CA:true');
  const loadWithIntermediate = (...constraints: string[]) => {
    const intermediate = issueCertificate('middle', 'root', 'basicConstraints=CA:true', ...constraints);
    const cert = issueCertificate('eraft-node-1', 'middle', 'subjectAltName=DNS:db.test') + intermediate;
    return loadTls({ ca, cert, key: join(dir, 'eraft-node-1.key') }, { hasPeers: true });
  };
  // An unconstrained intermediate CA is accepted.
  await loadWithIntermediate();
  assertGolden(
    'wrong key usage',
    // A node also connects to its peers as a TLS client, which this intermediate CA forbids.
    await rejectionMessage(loadWithIntermediate('extendedKeyUsage=serverAuth'), 'ERAFT_TLS'),
  );
  const nameConstraintError = await rejectionMessage(
    loadWithIntermediate('nameConstraints=permitted;DNS:other.test'),
    'ERAFT_TLS',
  );
  assertGolden(
    'name constraint',
    nameConstraintError.replace(/permitted[ _](subtree )?violation/i, '<OpenSSL reason>'),
  );
});

storeTest('a renewal that omits a host of the old certificate is rejected', async (_, dir) => {
  // Issues node 1 a certificate for two hosts: a name and an IP address.
  await eraft(['cert', 'init', 'db1,10.0.0.1', '--dir', dir]);
  const renew = (hosts: string) => eraft(['cert', 'node', '1', hosts, '--force', '--dir', dir]);
  const withoutAddress = await renew('db1');
  assert.equal(withoutAddress.code, EXIT.usage);
  assertMentions(firstLine(withoutAddress.stderr), '10.0.0.1');
  assert.match((await renew('db1,db,10.0.0.1')).stdout, /^node-1/);
});
