// Tests that stored text cannot control the terminal of an operator.
import assert from 'node:assert/strict';
import { Readable, Writable } from 'node:stream';
import { test } from 'node:test';
import { EXIT } from '../../../ts/cli/exit.js';
import { runProgram } from '../../../ts/cli/program.js';
import { Store } from '../../../ts/index.js';
import { withTempDir } from '../../support/directories.js';

const HOSTILE = '\x1b]0;title\x07\x9b2J\u202e\r\nforged\tline';
const ESCAPED = String.raw`\u001b]0;title\u0007\u009b2J\u202e\u000d\u000aforged\u0009line`;

/** Runs a command in this process. A watch is ended by closing its output once it is ready. */
async function run(endpoint: string, isTTY: boolean, ...argv: string[]): Promise<{ code: number; text: string }> {
  let text = '';
  const stream = new Writable({
    write(chunk, _encoding, done) {
      text += chunk;
      done(text.endsWith('ready\n') ? Object.assign(new Error('closed'), { code: 'EPIPE' }) : null);
    },
  }).on('error', () => undefined);
  const stdout = Object.assign(stream, { isTTY });
  const environment = { ERAFT_ENDPOINTS: endpoint, ERAFT_TIMEOUT_MS: '60000' };
  const code = await runProgram(argv, { stdin: Readable.from([]), stdout, stderr: stdout, environment });
  return { code, text };
}

test('control characters are escaped on a terminal, and unchanged in a pipe', () =>
  withTempDir(async (dir) => {
    await using store = await Store.open({ dir });
    const { address } = await store.serve({ listen: '127.0.0.1:0' });
    await store.put(HOSTILE, HOSTILE);
    const onTerminal = async (...argv: string[]): Promise<string> =>
      (await run(address, /* isTTY */ true, ...argv)).text;
    assert.equal(await onTerminal('scan'), `${ESCAPED}\t${ESCAPED}\n`);
    assert.ok((await onTerminal('watch', '--initial')).includes(`\t${ESCAPED}\t${ESCAPED}\n`));
    for (const argv of [['get', HOSTILE], ['get', `${HOSTILE}missing`], ['scan', '--json'], [HOSTILE]])
      assert.doesNotMatch(await onTerminal(...argv), /[^\n\t -~]/, argv[0]);
    assert.equal(JSON.parse(await onTerminal('scan', '--json')).value, HOSTILE);
    assert.equal((await run(address, /* isTTY */ true, 'backup', '-')).code, EXIT.usage);
    assert.equal((await run(address, /* isTTY */ false, 'get', HOSTILE)).text, HOSTILE);
  }));
