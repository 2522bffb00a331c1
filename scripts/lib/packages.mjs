// Installs npm packages. They are divided into levels, each with its own lock file, so that a command installs only what
// it needs. A level includes those before it.
//
// The direct dependencies of the later levels are linked into the clone's node_modules. Sources, compiled files, examples
// and scripts therefore find every package in the usual way, and each package finds its dependencies in its own level.
import { existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { Failure, run } from './commands.mjs';
import { fingerprintOf, readIfExists, readManifest } from './files.mjs';
import { ADDON, ROOT } from './paths.mjs';

/** `project` is the TypeScript that the packages of the level suffice to compile. */
const LEVELS = [
  { name: 'product', dir: ROOT, project: 'scripts/levels/tsconfig.product.json' },
  { name: 'quick', dir: join(ROOT, 'scripts/levels/quick'), project: 'scripts/levels/tsconfig.quick.json' },
  { name: 'slow', dir: join(ROOT, 'scripts/levels/slow'), project: 'tsconfig.json' },
];

const NODE_MODULES = join(ROOT, 'node_modules');

/** `npm ci` empties node_modules first, so an interrupted installation has no stamp. */
const stampPath = ({ dir }) => join(dir, 'node_modules/.eraft-installed');
const stampText = ({ dir }) => `${ADDON} ${fingerprintOf([join(dir, 'package-lock.json')])}`;

/** Returns the paths in a level's node_modules that are linked: its direct dependencies and their programs. */
function linkedPaths({ dir }) {
  if (dir === ROOT) return [];
  const { packages } = JSON.parse(readFileSync(join(dir, 'package-lock.json'), 'utf8'));
  return Object.keys(readManifest(dir).devDependencies).flatMap((name) => [
    name,
    ...Object.keys(packages[`node_modules/${name}`].bin ?? {}).map((program) => `.bin/${program}`),
  ]);
}

/** An `npm install` in the clone removes the links, and may remove packages behind them. */
function isInstalled(level) {
  if (readIfExists(stampPath(level)) !== stampText(level)) return false;
  return linkedPaths(level).every((path) => existsSync(join(NODE_MODULES, path)));
}

async function install(level) {
  await run('npm', ['ci', '--no-audit', '--no-fund', '--include=dev', '--include=optional'], {
    cwd: level.dir,
    show: true,
  });
  for (const path of linkedPaths(level)) {
    const link = join(NODE_MODULES, path);
    mkdirSync(dirname(link), { recursive: true });
    rmSync(link, { recursive: true, force: true });
    symlinkSync(relative(dirname(link), join(level.dir, 'node_modules', path)), link);
  }
  writeFileSync(stampPath(level), stampText(level));
}

/**
 * Installs what is missing or outdated, up to the level `name`.
 *
 * @returns The highest level that is installed, which may be above the requested one.
 */
export async function installPackages(name) {
  const index = LEVELS.findIndex((level) => level.name === name);
  if (index < 0) throw new Failure(`there is no level '${name}'. Choose from: ${LEVELS.map((each) => each.name)}`);
  for (const level of LEVELS.slice(0, index + 1)) if (!isInstalled(level)) await install(level);
  return LEVELS.findLast((_, i) => LEVELS.slice(0, i + 1).every(isInstalled));
}
