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
await store.close();
PROGRAM
node embed.mjs
"$scripts/smoke-test.sh" "$project/node_modules/.bin/eraft"
