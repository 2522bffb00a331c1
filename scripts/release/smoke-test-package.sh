#!/bin/sh
# usage: smoke-test-package.sh DIR PLATFORM
#
# Installs the main package and the package of PLATFORM from DIR into an empty project, and tests the API and the CLI.
set -eu

scripts=$(cd "$(dirname "$0")" && pwd)
packages=$(cd "$1" && pwd)
project=$(mktemp -d)
trap 'rm -rf "$project"' EXIT
cd "$project"

echo '{ "private": true }' >package.json
npm install --no-audit --no-fund --prefer-offline "$packages"/eraft-[0-9]*.tgz "$packages/eraft-$2"-[0-9]*.tgz
cat >embed.mjs <<'PROGRAM'
import assert from 'node:assert/strict';
import { Store } from 'eraft';

const store = await Store.open({ dir: 'data', thread: 'worker', timeoutMs: 60_000 });
await store.put('greeting', 'hello');
assert.equal(await store.as('utf8', 'utf8').get('greeting'), 'hello');
// Replicas on different platforms must compute and print the same numbers.
const script = `return table.concat({ 2 ^ 0.5, 0 / 0, 100000000000005, ('%#.2g %.1f'):format(99.9, 2.25) }, ' ')`;
assert.equal(String(await store.redis('EVAL', script, '0')), '1.4142135623731 nan 1e+14 1.0e+02 2.2');
await store.close();
PROGRAM
node embed.mjs
"$scripts/smoke-test.sh" "$project/node_modules/.bin/eraft"
