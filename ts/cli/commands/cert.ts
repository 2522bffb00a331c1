// `eraft cert`: creates a certificate authority (CA) in a directory, and issues node and client certificates from it.
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { isIP } from 'node:net';
import { join } from 'node:path';
import { EraftError } from '../../base/errors.js';
import { findDroppedHosts } from '../../tls/hosts.js';
import { isNodeCommonName, nodeCommonName } from '../../tls/identity.js';
import { isWildcard } from '../../transport/address.js';
import type { CertAndKey, CertificateSubject } from '../certificate-authority.js';
import type { CliCommand } from '../command.js';
import { UsageError } from '../exit.js';
import { type Io, write } from '../io.js';
import { idArgument, integerArgument } from './number-options.js';

interface CertFlags {
  readonly dir: string;
  readonly days: string;
  readonly force?: boolean;
}

interface CertificateRequest extends Omit<CertificateSubject, 'days'> {
  /** The file name without the `.crt` or `.key` extension. */
  readonly baseName: string;
}

const LOOPBACK_HOSTS = ['localhost', '127.0.0.1', '::1'];
const DAYS_MAX = 3_650;

function nodeCertificateRequest(id: number, hostLists: readonly string[]): CertificateRequest {
  const hosts = hostLists.flatMap((list) => list.split(','));
  const invalidHost = hosts.find(
    (host) => isWildcard(host) || (isIP(host) === 0 && !/^(\*\.)?\w[\w.-]{0,250}$/.test(host)),
  );
  if (invalidHost === undefined)
    return { baseName: `node-${id}`, name: nodeCommonName(id), hosts: [...new Set([...hosts, ...LOOPBACK_HOSTS])] };
  throw new UsageError(
    `${JSON.stringify(invalidHost)} is not a valid host`,
    'a certificate lists the hosts that clients connect to',
    'use a host name or an IP address, without a port',
  );
}

function clientCertificateRequest(name: string): CertificateRequest {
  if (/^[\w.@-]{1,64}$/.test(name) && !isNodeCommonName(name)) return { baseName: `client-${name}`, name, hosts: [] };
  throw new UsageError(
    `${JSON.stringify(name)} is not a valid client name`,
    'a name has up to 64 letters, digits or the characters . _ @ -, and eraft-node-ID is reserved for nodes',
    'choose another name',
  );
}

/** @throws UsageError if `dir` has a certificate or a key with one of these names. */
function rejectExistingFiles(dir: string, baseNames: readonly string[], advice: string): void {
  const existingPath = baseNames.flatMap((baseName) => certAndKeyPaths(dir, baseName)).find((path) => existsSync(path));
  if (existingPath !== undefined) throw new UsageError(`${existingPath} exists`, 'it may be in use', advice);
}

/** Writes a new certificate and its key to `dir`, and prints the flags that select them. */
async function issueAndSave(
  authority: CertAndKey,
  request: CertificateRequest,
  days: number,
  dir: string,
  io: Io,
): Promise<void> {
  const { issueCertificate } = await import('../certificate-authority.js');
  const [caPath] = certAndKeyPaths(dir, 'ca');
  const [certPath, keyPath] = certAndKeyPaths(dir, request.baseName);
  const issued = await issueCertificate(authority, { ...request, days });
  await assertNoHostsDropped(certPath, issued);
  await saveCertAndKey(dir, request.baseName, issued);
  await write(io.stdout, `${request.baseName}: --tls-ca ${caPath} --tls-cert ${certPath} --tls-key ${keyPath}\n`);
}

/**
 * Rejects a renewal that omits hosts of the existing certificate. A node reloads its certificate immediately, so
 * connections to the omitted hosts would start to fail.
 */
async function assertNoHostsDropped(path: string, { cert }: CertAndKey): Promise<void> {
  const droppedHosts = await readFile(path, 'utf8')
    .then((previous) => findDroppedHosts(previous, cert))
    .catch(() => []);
  if (droppedHosts.length === 0) return;
  throw new UsageError(
    `the existing certificate ${path} also covers ${droppedHosts.join(', ')}`,
    'clients that connect to an omitted host would reject the new certificate',
    'list all hosts, or delete the file first',
  );
}

function certAndKeyPaths(dir: string, baseName: string): [cert: string, key: string] {
  return [join(dir, `${baseName}.crt`), join(dir, `${baseName}.key`)];
}

/**
 * Loads the CA from `dir`. During a CA rotation, `ca.crt` holds two certificates; the one that matches `ca.key` is
 * used.
 */
async function loadAuthority(dir: string): Promise<CertAndKey> {
  try {
    const [bundle = '', key = ''] = await Promise.all(certAndKeyPaths(dir, 'ca').map((path) => readFile(path, 'utf8')));
    const privateKey = createPrivateKey(key);
    if (privateKey.asymmetricKeyDetails?.namedCurve !== 'prime256v1')
      throw new Error('ca.key was not created by eraft (it is not a P-256 key)');
    const cert = bundle.split(/(?=-----BEGIN)/).find((pem) => new X509Certificate(pem).checkPrivateKey(privateKey));
    if (cert === undefined) throw new Error('ca.key does not match any certificate in ca.crt');
    return { cert, key };
  } catch (error) {
    const advice = 'set --dir to the directory that eraft cert init created';
    throw new UsageError(`cannot load a certificate authority from ${dir}`, (error as Error).message, advice);
  }
}

async function saveCertAndKey(dir: string, baseName: string, { cert, key }: CertAndKey): Promise<void> {
  try {
    await mkdir(dir, { recursive: true, mode: 0o700 });
    for (const [i, path] of certAndKeyPaths(dir, baseName).entries()) {
      await rm(path, { force: true }); // an overwritten file would keep its old permissions
      await writeFile(path, i === 0 ? cert : key, { flag: 'wx', mode: 0o600, flush: true });
    }
  } catch (cause) {
    throw new EraftError('ERAFT_IO', `cannot write certificates to ${dir}`, { cause });
  }
}

async function init(hosts: readonly string[], flags: CertFlags, io: Io): Promise<void> {
  const requests = hosts.map((host, i) => nodeCertificateRequest(i + 1, [host]));
  const { dir } = flags;
  const days = integerArgument('--days', flags.days, 1, DAYS_MAX);
  const baseNames = ['ca', ...requests.map(({ baseName }) => baseName)];
  rejectExistingFiles(dir, baseNames, 'use eraft cert node to add a certificate, or choose another --dir');
  const { createAuthority } = await import('../certificate-authority.js');
  const authority = await createAuthority();
  await saveCertAndKey(dir, 'ca', authority);
  for (const request of requests) await issueAndSave(authority, request, days, dir, io);
  const [caPath, caKeyPath] = certAndKeyPaths(dir, 'ca');
  const warning = `Do not copy ${caKeyPath} to the nodes: it can issue certificates for the cluster.`;
  await write(io.stdout, `clients: --tls-ca ${caPath}\n${warning}\n`);
}

/** Issues a certificate from the CA that `init` created. */
async function addCertificate(request: CertificateRequest, flags: CertFlags, io: Io): Promise<void> {
  const { dir, force } = flags;
  const days = integerArgument('--days', flags.days, 1, DAYS_MAX);
  if (force !== true) rejectExistingFiles(dir, [request.baseName], 'to renew it, add --force');
  await issueAndSave(await loadAuthority(dir), request, days, dir, io);
}

function addNode(id: string, hosts: readonly string[], flags: CertFlags, io: Io): Promise<void> {
  const request = nodeCertificateRequest(idArgument('the node id', id), hosts);
  return addCertificate(request, flags, io);
}

function addClient(name: string, flags: CertFlags, io: Io): Promise<void> {
  return addCertificate(clientCertificateRequest(name), flags, io);
}

export function addCertCommand(program: CliCommand): void {
  const cert = program.command('cert').description('create TLS certificates for nodes and clients');
  const addSubcommand = (name: string, description: string): CliCommand =>
    cert
      .command(name)
      .description(description)
      .option('--dir <path>', 'directory of the certificate authority and the certificates', 'eraft-certs')
      .option('--days <days>', 'validity period of the certificates', '365');
  addSubcommand('init', 'create a certificate authority, and a certificate for each node of a new cluster')
    .argument('<hosts...>', 'the host of each node, in node id order; separate several names of one node with commas')
    .run(init);
  addSubcommand('node', 'create the certificate of one node')
    .argument('<id>', 'the node id; for a joining node, the highest id that the cluster has ever had plus one')
    .argument('<hosts...>', 'the host names and IP addresses at which the node is reached')
    .option('--force', 'overwrite an existing certificate')
    .run(addNode);
  addSubcommand('client', 'create a client certificate')
    .argument('<name>', 'the name of the user that the client authenticates as')
    .option('--force', 'overwrite an existing certificate')
    .run(addClient);
}
