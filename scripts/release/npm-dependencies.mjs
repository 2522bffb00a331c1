// Finds installed npm packages with everything that they depend on, in the versions of package-lock.json.
import { existsSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { Failure } from '../lib/commands.mjs';
import { ROOT } from '../lib/paths.mjs';

/** Returns the manifests of the named packages and of their transitive dependencies, each with its `dir`. */
export function withDependencies(names) {
  const found = new Map();
  const visit = (name, from) => {
    // The trailing slash keeps Node from taking the name for a built-in module.
    const searchPath = createRequire(join(from, 'package.json')).resolve.paths(`${name}/`);
    const dir = searchPath.map((path) => join(path, name)).find(existsSync);
    if (dir === undefined) throw new Failure(`the package ${name} is not installed. Run: npm ci`);
    if (found.has(dir)) return;
    const manifest = JSON.parse(readFileSync(join(dir, 'package.json'), 'utf8'));
    found.set(dir, { ...manifest, dir });
    const { dependencies = {}, peerDependencies = {}, peerDependenciesMeta = {} } = manifest;
    const requiredPeers = Object.keys(peerDependencies).filter((peer) => !peerDependenciesMeta[peer]?.optional);
    for (const dependency of [...Object.keys(dependencies), ...requiredPeers]) visit(dependency, dir);
  };
  for (const name of names) visit(name, ROOT);
  return [...found.values()];
}
