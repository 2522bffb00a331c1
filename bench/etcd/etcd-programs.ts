// Provides the etcd binaries. They are built through the Go module proxy or, without Go, unpacked from Debian's
// package.
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { cachedBuild, findProgram, fingerprintOf } from '../lib/competitors.js';
import { BenchError } from '../lib/errors.js';
import type { Workspace } from '../lib/workspace.js';

/** The Go source directory. The compiled file runs from build/bench/etcd, which has no copy of the Go sources. */
const GO_SOURCES = fileURLToPath(new URL('../../../bench/etcd/go/', import.meta.url));
const GO_FILES = ['go.mod', 'go.sum', 'server/main.go', 'load/main.go', 'writes/main.go'];

export interface EtcdPrograms {
  readonly server: string;
  /** etcd's `benchmark` tool. Undefined with Debian's package, which lacks it; grpc-caller.ts is used instead. */
  readonly loadTool: string | undefined;
  /** The `bench:failover` writer, which uses etcd's Go client. Undefined without Go. */
  readonly writer: string | undefined;
  readonly version: string;
}

export type EtcdSource = 'auto' | 'go' | 'debian';

/** @throws BenchError if etcd can be neither built nor downloaded. */
export async function findEtcd(
  source: EtcdSource,
  workspace: Workspace,
  logProgress: (text: string) => void,
): Promise<EtcdPrograms> {
  const go = findProgram('go', ['/usr/local/go/bin']);
  if (source !== 'debian' && go !== undefined) {
    try {
      return await buildFromSource(go, workspace, logProgress);
    } catch (error) {
      if (source === 'go') throw error;
      logProgress(`cannot build etcd: ${error instanceof Error ? error.message : error}`);
    }
  }
  if (source === 'go') throw new BenchError('building etcd requires Go 1.26 or newer: https://go.dev/dl');
  return unpackDebianPackage(workspace, logProgress);
}

async function buildFromSource(
  go: string,
  workspace: Workspace,
  logProgress: (text: string) => void,
): Promise<EtcdPrograms> {
  const fingerprint = fingerprintOf(GO_FILES.map((file) => join(GO_SOURCES, file)));
  const dir = await cachedBuild('etcd', fingerprint, async (outputDir) => {
    logProgress('building etcd (cached for later runs)');
    const env = { ...process.env, CGO_ENABLED: '0', GOFLAGS: '-trimpath' };
    for (const program of ['server', 'load', 'writes']) {
      const args = ['build', '-mod=readonly', '-buildvcs=false', '-o', join(outputDir, program), `./${program}`];
      await workspace.run(go, args, { cwd: GO_SOURCES, env });
    }
  });
  const server = join(dir, 'server');
  const [loadTool, writer] = [join(dir, 'load'), join(dir, 'writes')];
  return { server, loadTool, writer, version: await versionOf(server, workspace) };
}

/** Unpacks the package without installing it, because an installation would start an etcd service. */
async function unpackDebianPackage(workspace: Workspace, logProgress: (text: string) => void): Promise<EtcdPrograms> {
  const apt = findProgram('apt-get', ['/usr/bin']);
  const dpkg = findProgram('dpkg-deb', ['/usr/bin']);
  if (apt === undefined || dpkg === undefined)
    throw new BenchError('cannot obtain etcd: install Go 1.26 or newer (https://go.dev/dl)');
  const dir = await cachedBuild('etcd-debian', fingerprintOf([]), async (outputDir) => {
    logProgress('unpacking the etcd-server package (cached for later runs)');
    await workspace.run(apt, ['download', '-q', 'etcd-server'], { cwd: outputDir });
    const [archive] = readdirSync(outputDir).filter((name) => name.endsWith('.deb'));
    if (archive === undefined) throw new BenchError('apt-get did not download the etcd-server package');
    await workspace.run(dpkg, ['--extract', archive, '.'], { cwd: outputDir });
  });
  const server = join(dir, 'usr/bin/etcd');
  const version = `${await versionOf(server, workspace)} from Debian, not the 3.7 series`;
  return { server, loadTool: undefined, writer: undefined, version };
}

async function versionOf(server: string, workspace: Workspace): Promise<string> {
  const { stdout } = await workspace.run(server, ['--version']);
  const [, version = 'unknown'] = /^etcd Version: (\S+)/m.exec(stdout) ?? [];
  const [, compiler = 'unknown Go version'] = /^Go Version: (\S+)/m.exec(stdout) ?? [];
  return `${version} (${compiler})`;
}
