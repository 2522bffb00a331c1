// A former name of an option must fail, and name the current one, wherever options are accepted.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { environmentVariableName, flagName, OPTIONS, RENAMED_OPTIONS } from '../../../ts/cli/config/options.js';
import { EXIT } from '../../../ts/cli/exit.js';
import { ReplicatedStateMachine, Store } from '../../../ts/index.js';
import { eraft } from '../../support/cli.js';
import { withTempDir } from '../../support/directories.js';

const ADDRESS = '127.0.0.1:0';

async function assertNames(current: string, args: string[], env: Record<string, string> = {}): Promise<void> {
  const { code, stderr } = await eraft(args, { env });
  assert.equal(code, EXIT.usage, stderr);
  assert.match(stderr, new RegExp(`(?<![\\w-])${current}\\b`));
}

for (const [former, name] of RENAMED_OPTIONS)
  test(`${former} is refused in favour of ${name}`, () =>
    withTempDir(async (dir) => {
      const isServeOption = OPTIONS.some((option) => option.name === name);
      const command = isServeOption ? ['serve', '--print-config'] : ['get', 'key'];
      // The flag `--data-dir` is still accepted as an alias. Only the variable and the key in a file are refused.
      if (former === 'dataDir') assert.match((await eraft([...command, '--data-dir', '/srv/x'])).stdout, /\/srv\/x/);
      else {
        await assertNames(flagName(name), [...command, flagName(former), '1']);
        await assertNames(flagName(name), [`${flagName(former)}=1`, ...command]);
      }
      await assertNames(environmentVariableName(name), command, { [environmentVariableName(former)]: '1' });
      if (!isServeOption) return;
      writeFileSync(join(dir, 'eraft.toml'), `${former} = "1"`);
      await assertNames(`mean ${name}`, [...command, '--config', join(dir, 'eraft.toml')]);
    }));

test('a former name is refused in code, in favour of the current one', () =>
  withTempDir(async (dir) => {
    const peerListen = { code: 'ERAFT_CONFIG', message: /'peerListen'/ };
    await assert.rejects(Store.open({ dir, listen: ADDRESS } as never), peerListen);
    await assert.rejects(ReplicatedStateMachine.open({ dir, listen: ADDRESS } as never), peerListen);
    await using store = await Store.open({ dir });
    const redisListen = { code: 'ERAFT_CONFIG', message: /'redisListen'/ };
    await assert.rejects(store.serve({ listen: ADDRESS, redis: ADDRESS } as never), redisListen);
  }));
