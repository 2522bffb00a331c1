// `eraft backup list` and `eraft backup verify`, which read a backup location and need no running cluster.
import { Catalog, type Chain } from '../../backup/catalog.js';
import { openBackupTarget } from '../../backup/location.js';
import { EraftError } from '../../base/errors.js';
import { formatBytes, formatCount, formatTime } from '../../base/format.js';
import type { CliCommand } from '../command.js';
import { formatTable, type Io, write, writeResult } from '../io.js';
import { TemporaryDirectory } from '../temporary-directory.js';

interface CatalogFlags {
  readonly json?: boolean;
  readonly points?: boolean;
  readonly latest?: boolean;
}

interface ChainSummary {
  readonly fromMs: number;
  readonly toMs: number;
  readonly points: number;
  readonly bytes: number;
}

/** Replaces the default advice, which is about data directories. */
const DAMAGE_ADVICE = 'check the storage. If the newest chain is affected, run eraft backup enable with a new location';

function summarize({ full, increments, point }: Chain): ChainSummary {
  const bytes = increments.reduce((sum, increment) => sum + increment.bytes, full.bytes);
  return { fromMs: full.point.timeMs, toMs: point.timeMs, points: increments.length + 1, bytes };
}

function formatChain({ fromMs, toMs, points, bytes }: ChainSummary): string {
  return `chain from ${formatTime(fromMs)} to ${formatTime(toMs)}, ${formatCount(points, 'point')}, ${formatBytes(bytes)}`;
}

async function openCatalog(location: string): Promise<Catalog> {
  const catalog = await Catalog.open(openBackupTarget(location));
  if (catalog.newestPoint !== undefined || catalog.orphans().length > 0) return catalog;
  throw new EraftError('ERAFT_DATA_MISSING', {
    summary: `${location} has no restore point`,
    advice: 'run eraft backup status to check the location and the first backup',
  });
}

/** Describes each place at which a chain lacks a file. */
function describeMissingFiles(catalog: Catalog): string[] {
  const orphans = catalog.orphans();
  const ids = new Set<string | undefined>(orphans.map(({ point }) => point.id));
  return orphans
    .filter(({ previousId }) => !ids.has(previousId))
    .map(({ name }) => `the backup before ${name} is missing, so the rest of its chain cannot be restored`);
}

async function list(location: string, flags: CatalogFlags, io: Io): Promise<void> {
  const catalog = await openCatalog(location);
  const result = {
    clusterId: catalog.clusterId,
    ranges: catalog.ranges(),
    gaps: catalog.gaps(),
    chains: catalog.chains().map(summarize),
    problems: describeMissingFiles(catalog),
    points: flags.points ? catalog.points() : undefined,
  };
  const rows = result.ranges.flatMap(({ fromMs, toMs }, index) => {
    const row = ['recoverable', formatTime(fromMs), formatTime(toMs)];
    const gap = result.gaps[index];
    return gap === undefined ? [row] : [row, ['gap', formatTime(gap.fromMs), formatTime(gap.toMs)]];
  });
  const lines = [
    `backups of cluster ${result.clusterId}`,
    ...formatTable([['STATE', 'FROM', 'TO'], ...rows]),
    ...result.chains.map(formatChain),
    ...(result.points ?? []).map(({ timeMs }) => `point ${formatTime(timeMs)}`),
    ...result.problems.map((problem) => `warning: ${problem}`),
  ];
  await writeResult(io, flags, result, `${lines.join('\n')}\n`);
}

/** Returns a description of the chain's damage, or undefined if it is intact. */
async function findDamage(catalog: Catalog, chain: Chain): Promise<string | undefined> {
  const { verifyChain } = await import('../../storage/offline-tools.js');
  const directory = new TemporaryDirectory();
  try {
    const { full, increments } = await catalog.download(chain, directory.path());
    await verifyChain(full, increments);
    return undefined;
  } catch (error) {
    if (EraftError.is(error) && error.code === 'ERAFT_DATA_DAMAGED') return error.message;
    throw error;
  } finally {
    directory.remove();
  }
}

async function verify(location: string, flags: CatalogFlags, io: Io): Promise<void> {
  const catalog = await openCatalog(location);
  const problems = new Set(flags.latest ? [] : describeMissingFiles(catalog));
  const chains: (ChainSummary & { verified: boolean })[] = [];
  for (const chain of flags.latest ? [catalog.chainAt()] : catalog.chains()) {
    const damage = await findDamage(catalog, chain);
    if (damage !== undefined) problems.add(damage);
    const summary = { ...summarize(chain), verified: damage === undefined };
    chains.push(summary);
    if (!flags.json) await write(io.stdout, `${formatChain(summary)}: ${summary.verified ? 'verified' : 'damaged'}\n`);
  }
  await writeResult(io, flags, { clusterId: catalog.clusterId, chains, problems: [...problems] }, '');
  if (problems.size > 0)
    throw new EraftError('ERAFT_DATA_DAMAGED', { summary: [...problems].join('\n'), advice: DAMAGE_ADVICE });
}

export function addBackupCatalogCommands(backup: CliCommand): void {
  const addCommand = (name: string, action: typeof list): CliCommand =>
    backup
      .command(name)
      .argument('<location>', 'a directory, or s3://bucket/prefix?endpoint=URL&region=NAME')
      .option('--json', 'print JSON')
      .run(action);
  addCommand('list', list)
    .description('show the times that can be restored from a backup location')
    .option('--points', 'also show every restore point');
  addCommand('verify', verify)
    .description('download and check every chain of backups in a location')
    .option('--latest', 'check only the chain of the newest restore point');
}
