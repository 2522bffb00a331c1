// Provides the etcd binaries. They are built through the Go module proxy or, without Go, unpacked from Debian's
// package.
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { findProgram, fingerprintOf, madeOnce } from '../lib/competitors.js';
import { BenchError } from '../lib/errors.js';
import type { Workplace } from '../lib/workplace.js';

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
  place: Workplace,
  note: (text: string) => void,
): Promise<EtcdPrograms> {
  const go = findProgram('go', ['/usr/local/go/bin']);
  if (source !== 'debian' && go !== undefined) {
    try {
      return await built(go, place, note);
    } catch (error) {
      if (source === 'go') throw error;
      note(`cannot build etcd: ${error instanceof Error ? error.message : error}`);
    }
  }
  if (source === 'go') throw new BenchError('building etcd requires Go 1.26 or newer: https://go.dev/dl');
  return packaged(place, note);
}

async function built(go: string, place: Workplace, note: (text: string) => void): Promise<EtcdPrograms> {
  const fingerprint = fingerprintOf(GO_FILES.map((file) => join(GO_SOURCES, file)));
  const folder = await madeOnce('etcd', fingerprint, async (into) => {
    note('building etcd (cached for later runs)');
    const env = { ...process.env, CGO_ENABLED: '0', GOFLAGS: '-trimpath' };
    for (const program of ['server', 'load', 'writes']) {
      const args = ['build', '-mod=readonly', '-buildvcs=false', '-o', join(into, program), `./${program}`];
      await place.run(go, args, { cwd: GO_SOURCES, env });
    }
  });
  const server = join(folder, 'server');
  const [loadTool, writer] = [join(folder, 'load'), join(folder, 'writes')];
  return { server, loadTool, writer, version: await versionOf(server, place) };
}

/** Unpacks the package without installing it, because an installation would start an etcd service. */
async function packaged(place: Workplace, note: (text: string) => void): Promise<EtcdPrograms> {
  const apt = findProgram('apt-get', ['/usr/bin']);
  const dpkg = findProgram('dpkg-deb', ['/usr/bin']);
  if (apt === undefined || dpkg === undefined)
    throw new BenchError('cannot obtain etcd: install Go 1.26 or newer (https://go.dev/dl)');
  const folder = await madeOnce('etcd-debian', fingerprintOf([]), async (into) => {
    note('unpacking the etcd-server package (cached for later runs)');
    await place.run(apt, ['download', '-q', 'etcd-server'], { cwd: into });
    const [archive] = readdirSync(into).filter((name) => name.endsWith('.deb'));
    if (archive === undefined) throw new BenchError('apt-get did not download the etcd-server package');
    await place.run(dpkg, ['--extract', archive, '.'], { cwd: into });
  });
  const server = join(folder, 'usr/bin/etcd');
  const version = `${await versionOf(server, place)} from Debian, not the 3.7 series`;
  return { server, loadTool: undefined, writer: undefined, version };
}

async function versionOf(server: string, place: Workplace): Promise<string> {
  const { stdout } = await place.run(server, ['--version']);
  const [, version = 'unknown'] = /^etcd Version: (\S+)/m.exec(stdout) ?? [];
  const [, compiler = 'unknown Go version'] = /^Go Version: (\S+)/m.exec(stdout) ?? [];
  return `${version} (${compiler})`;
}
