// Installs the packed tarballs into empty projects, and uses them from ESM, CommonJS, TypeScript and bundles.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { cp, mkdir, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';

const run = promisify(execFile);
const ROOT = resolve(import.meta.dirname, '../../..');

/** Uses a store, then a client that cannot connect. Both must load, and neither may keep the process alive. */
const USE = `
  const store = await Store.open({ dir: process.argv[2] });
  await store.put('greeting', 'hello');
  console.log(await store.as('utf8', 'utf8').get('greeting'));
  await store.close();
  await Client.connect('127.0.0.1:1', { timeoutMs: 50 }).then((client) => client.close(), (error) => console.log(error.code));
`;
const ESM = `import { Store } from 'eraft';\nimport { Client } from 'eraft/client';\n${USE}`;
const COMMONJS = `const { Store } = require('eraft');\nconst { Client } = require('eraft/client');\n(async () => {${USE}})();\n`;
const PRINTED = 'hello\nERAFT_UNAVAILABLE\n';

let work = '';

before(async () => {
  work = await mkdtemp(join(tmpdir(), 'eraft-package-'));
});

after(() => rm(work, { recursive: true, force: true }));

/** Creates an empty project, installs `packages` with npm and returns the project's directory. */
async function project(name: string, packages: readonly string[]): Promise<string> {
  const folder = join(work, name);
  await mkdir(folder);
  await writeFile(join(folder, 'package.json'), '{ "private": true }');
  await run('npm', ['install', '--no-audit', '--no-fund', '--prefer-offline', ...packages], { cwd: folder });
  return folder;
}

async function tool(name: string, args: readonly string[], cwd: string): Promise<string> {
  return (await run(join(ROOT, 'node_modules/.bin', name), args, { cwd })).stdout;
}

async function node(folder: string, file: string): Promise<string> {
  return (await run(process.execPath, ['--no-warnings', file, join(folder, `${file}.data`)], { cwd: folder })).stdout;
}

describe('the installed release packages', () => {
  let folder = '';
  let packed: readonly string[] = [];

  before(async () => {
    const { packAll } = (await import(pathToFileURL(join(ROOT, 'scripts/pack.mjs')).href)) as {
      packAll(out: string): Promise<string[]>;
    };
    packed = await packAll(join(work, 'packed'));
    folder = await project('release', packed);
  });

  test('pass publint and Are The Types Wrong', async () => {
    const file = packed.at(-1) ?? '';
    await tool('publint', ['run', file, '--strict'], work);
    await tool('attw', [file, '--profile', 'esm-only'], work);
  });

  test('work when imported from an ES module', async () => {
    await writeFile(join(folder, 'module.mjs'), ESM);
    assert.equal(await node(folder, 'module.mjs'), PRINTED);
  });

  test('work when required from CommonJS', async () => {
    await writeFile(join(folder, 'common.cjs'), COMMONJS);
    assert.equal(await node(folder, 'common.cjs'), PRINTED);
  });

  test('compile under strict TypeScript', async () => {
    await writeFile(
      join(folder, 'strict.mts'),
      ESM.replaceAll('process.argv[2]', "'./typed'").replaceAll('error.code', 'String(error)'),
    );
    const types = ['--types', 'node', '--typeRoots', join(ROOT, 'node_modules/@types')];
    const options = ['--strict', '--noEmit', '--module', 'nodenext', '--target', 'es2022', ...types];
    await tool('tsc', [...options, 'strict.mts'], folder);
  });

  for (const format of ['esm', 'cjs'] as const) {
    test(`work when bundled as ${format}`, async () => {
      const entry = join(folder, `entry-${format}.mjs`);
      await writeFile(entry, format === 'esm' ? ESM : ESM.replace(USE, `(async () => {${USE}})();`));
      const file = format === 'esm' ? 'bundle.mjs' : 'bundle.cjs';
      const options = ['--bundle', '--platform=node', `--format=${format}`, `--outfile=${join(folder, file)}`];
      await tool('esbuild', [entry, ...options, '--log-level=error'], folder);
      assert.equal(await node(folder, file), PRINTED);
    });
  }

  test('include the adapters, but do not install the libraries that they adapt', async () => {
    assert.ok(!existsSync(join(folder, 'node_modules/abstract-level')));
    await symlink(join(ROOT, 'node_modules/abstract-level'), join(folder, 'node_modules/abstract-level'));
    const program = `
      const store = await require('eraft').Store.open({ dir: process.argv[2] });
      await new (require('eraft/level').EraftLevel)(store).put('a', '');
      await new (require('eraft/keyv').KeyvEraft)(store).set('b', '');
      await require('eraft/unstorage').default({ store }).setItem('c', '');
      for await (const { key } of store.as('utf8', 'utf8').scan()) console.log(key);`;
    await writeFile(join(folder, 'adapters.cjs'), `(async () => {${program}})();`);
    assert.equal(await node(folder, 'adapters.cjs'), 'keyv::b\nlevel:a\nunstorage:c\n');
  });

  test('include the OpenTelemetry instrumentation and the deployment files', async () => {
    await writeFile(join(folder, 'spans.mjs'), `(await import('eraft/opentelemetry')).instrument();\n${ESM}`);
    assert.equal(await node(folder, 'spans.mjs'), PRINTED);
    assert.ok(existsSync(join(folder, 'node_modules/eraft/deploy/prometheus/alerts.yml')));
  });

  test('let an embedded store serve HTTP', async () => {
    const serve = `console.log((await fetch('http://' + (await store.serve({ listen: '127.0.0.1:0' })).address + '/metrics')).status);`;
    await writeFile(join(folder, 'serve.mjs'), ESM.replace('await store.put', `${serve} await store.put`));
    assert.equal(await node(folder, 'serve.mjs'), `200\n${PRINTED}`);
  });

  test('include the web console', async () => {
    const serve = `const { address } = await store.serve({ listen: '127.0.0.1:0' });
      for (const path of ['/', '/page.js']) console.log((await fetch('http://' + address + path, { method: 'HEAD' })).status);`;
    await writeFile(join(folder, 'page.mjs'), ESM.replace('await store.put', `${serve} await store.put`));
    assert.equal(await node(folder, 'page.mjs'), `200\n200\n${PRINTED}`);
  });

  test('run the simulation test of the ledger example', async () => {
    await cp(join(ROOT, 'examples/ledger'), join(folder, 'ledger'), { recursive: true });
    const env = { ...process.env, NODE_TEST_CONTEXT: undefined, SEED: '1' };
    const { stdout } = await run(process.execPath, ['ledger/ledger.test.mjs'], { cwd: folder, env });
    assert.match(stdout, /pass 1$/m);
  });

  test('include the CLI', async () => {
    const { stdout } = await run(join(folder, 'node_modules/.bin/eraft'), ['--version']);
    assert.match(stdout, /^\d+\.\d+\.\d+\n$/);
  });
});

test('the tarball from npm pack works without any other eraft package', async () => {
  const { stdout } = await run('npm', ['pack', '--ignore-scripts', '--json', '--pack-destination', work], {
    cwd: ROOT,
  });
  const [{ filename }] = JSON.parse(stdout) as [{ filename: string }];
  const folder = await project('alone', [join(work, filename)]);
  await writeFile(join(folder, 'module.mjs'), ESM);
  assert.equal(await node(folder, 'module.mjs'), PRINTED);
});
