// `eraft cert`: creates a certificate authority (CA) in a directory, and issues node and client certificates from it.
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { isIP } from 'node:net';
import { join } from 'node:path';
import type { Command } from 'commander';
import { EraftError } from '../../base/errors.js';
import { UINT32_MAX } from '../../base/limits.js';
import { isNodeName, nodeName } from '../../tls/identity.js';
import { isWildcard } from '../../transport/address.js';
import type { Issued, Subject } from '../authority.js';
import type { Action } from '../exit.js';
import { EXIT, type ExitCode, UsageError } from '../exit.js';
import { type Io, write } from '../io.js';
import { wholeNumber } from './shared.js';

interface CertFlags {
  readonly dir: string;
  readonly days: string;
  readonly force?: boolean;
}

interface Wanted extends Omit<Subject, 'days'> {
  /** The file name without the `.crt` or `.key` extension. */
  readonly file: string;
}

const LOOPBACK = ['localhost', '127.0.0.1', '::1'];
const DAYS_MAX = 3_650;

function forNode(id: number, given: readonly string[]): Wanted {
  const hosts = given.flatMap((list) => list.split(','));
  const bad = hosts.find((host) => isWildcard(host) || (isIP(host) === 0 && !/^(\*\.)?\w[\w.-]{0,250}$/.test(host)));
  if (bad === undefined)
    return { file: `node-${id}`, name: nodeName(id), hosts: [...new Set([...hosts, ...LOOPBACK])] };
  throw new UsageError(
    `${JSON.stringify(bad)} is not a valid host`,
    'a certificate lists the hosts that clients connect to',
    'use a host name or an IP address, without a port',
  );
}

function forClient(name: string): Wanted {
  if (/^[\w.@-]{1,64}$/.test(name) && !isNodeName(name)) return { file: `client-${name}`, name, hosts: [] };
  throw new UsageError(
    `${JSON.stringify(name)} is not a valid client name`,
    'a name has up to 64 letters, digits or the characters . _ @ -, and eraft-node-ID is reserved for nodes',
    'choose another name',
  );
}

async function make(wanted: readonly Wanted[], isNew: boolean, flags: CertFlags, io: Io): Promise<ExitCode> {
  const { dir, force } = flags;
  const days = wholeNumber('--days', flags.days, 1, DAYS_MAX);
  const files = [...(isNew ? ['ca'] : []), ...wanted.map(({ file }) => file)];
  const taken = files.flatMap((file) => pathsOf(dir, file)).find((path) => existsSync(path));
  if (taken !== undefined && force !== true) {
    const advice = isNew ? 'use eraft cert node to add a certificate, or choose another --dir' : 'to renew it, add --force';
    throw new UsageError(`${taken} exists`, 'it may be in use', advice);
  }
  const { makeAuthority, issue } = await import('../authority.js');
  const authority = isNew ? await makeAuthority() : await authorityIn(dir);
  const [ca, caKey] = pathsOf(dir, 'ca');
  if (isNew) await save(dir, 'ca', authority);
  for (const each of wanted) {
    const [cert, key] = pathsOf(dir, each.file);
    const issued = await issue(authority, { ...each, days });
    await demandHostsKept(cert, issued);
    await save(dir, each.file, issued);
    await write(io.stdout, `${each.file}: --tls-ca ${ca} --tls-cert ${cert} --tls-key ${key}\n`);
  }
  if (isNew)
    await write(io.stdout, `clients: --tls-ca ${ca}\nDo not copy ${caKey} to the nodes: it can issue certificates for the cluster.\n`);
  return EXIT.ok;
}

/**
 * Rejects a renewal that omits hosts of the existing certificate. A node reloads its certificate immediately, so
 * connections to the omitted hosts would start to fail.
 */
async function demandHostsKept(path: string, { cert }: Issued): Promise<void> {
  const hostsOf = (pem: string): string[] =>
    new X509Certificate(pem).subjectAltName?.replaceAll(/DNS:|IP Address:/g, '').split(', ') ?? [];
  const before = await readFile(path, 'utf8')
    .then(hostsOf)
    .catch(() => []);
  const lost = before.filter((host) => !hostsOf(cert).includes(host));
  if (lost.length === 0) return;
  throw new UsageError(
    `the existing certificate ${path} also covers ${lost.join(', ')}`,
    'clients that connect to an omitted host would reject the new certificate',
    'list all hosts, or delete the file first',
  );
}

function pathsOf(dir: string, file: string): [cert: string, key: string] {
  return [join(dir, `${file}.crt`), join(dir, `${file}.key`)];
}

/**
 * Loads the CA from `dir`. During a CA rotation, `ca.crt` holds two certificates; the one that matches `ca.key` is
 * used.
 */
async function authorityIn(dir: string): Promise<Issued> {
  try {
    const [all = '', key = ''] = await Promise.all(pathsOf(dir, 'ca').map((path) => readFile(path, 'utf8')));
    const secret = createPrivateKey(key);
    if (secret.asymmetricKeyDetails?.namedCurve !== 'prime256v1') throw new Error('ca.key was not created by eraft (it is not a P-256 key)');
    const cert = all.split(/(?=-----BEGIN)/).find((each) => new X509Certificate(each).checkPrivateKey(secret));
    if (cert === undefined) throw new Error('ca.key does not match any certificate in ca.crt');
    return { cert, key };
  } catch (error) {
    const advice = 'set --dir to the directory that eraft cert init created';
    throw new UsageError(`cannot load a certificate authority from ${dir}`, (error as Error).message, advice);
  }
}

async function save(dir: string, file: string, { cert, key }: Issued): Promise<void> {
  try {
    await mkdir(dir, { recursive: true, mode: 0o700 });
    for (const [i, path] of pathsOf(dir, file).entries()) {
      await rm(path, { force: true }); // an overwritten file would keep its old permissions
      await writeFile(path, i === 0 ? cert : key, { flag: 'wx', mode: 0o600, flush: true });
    }
  } catch (cause) {
    throw new EraftError('ERAFT_IO', `cannot write certificates to ${dir}`, { cause });
  }
}

export function addCert(program: Command, io: Io, run: (action: Action) => void): void {
  const cert = program.command('cert').description('create TLS certificates for nodes and clients');
  const command = (name: string, about: string): Command =>
    cert
      .command(name)
      .description(about)
      .option('--dir <path>', 'directory of the certificate authority and the certificates', 'eraft-certs')
      .option('--days <days>', 'validity period of the certificates', '365');
  command('init', 'create a certificate authority, and a certificate for each node of a new cluster')
    .argument('<hosts...>', 'the host of each node, in node id order; separate several names of one node with commas')
    .action((hosts: string[], flags: CertFlags) =>
      run(() =>
        make(
          hosts.map((host, i) => forNode(i + 1, [host])),
          true,
          flags,
          io,
        ),
      ),
    );
  command('node', 'create the certificate of one node')
    .argument('<id>', 'the node id; for a joining node, the highest id that the cluster has ever had plus one')
    .argument('<hosts...>', 'the host names and IP addresses at which the node is reached')
    .option('--force', 'overwrite an existing certificate')
    .action((id: string, hosts: string[], flags: CertFlags) =>
      run(() => make([forNode(wholeNumber('the node id', id, 1, UINT32_MAX), hosts)], false, flags, io)),
    );
  command('client', 'create a client certificate')
    .argument('<name>', 'the name of the user that the client authenticates as')
    .option('--force', 'overwrite an existing certificate')
    .action((name: string, flags: CertFlags) => run(() => make([forClient(name)], false, flags, io)));
}
