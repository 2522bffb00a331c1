import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SILENT_LOGGER } from '../../../ts/base/logger.js';
import { waitUntilHostResolves } from '../../../ts/cli/serve/wait-for-dns.js';
import { assertMentions } from '../../support/messages.js';

test('startup waits for an unresolvable host name until the node is asked to stop', async () => {
  const never = new Promise(() => undefined);
  assert.equal(await waitUntilHostResolves('127.0.0.1', SILENT_LOGGER, never), true);
  assert.equal(await waitUntilHostResolves('localhost', SILENT_LOGGER, never), true);
  const warnings: string[] = [];
  let stop: (signal: string) => void = () => undefined;
  const stopped = new Promise<string>((resolve) => {
    stop = resolve;
  });
  const logger = {
    ...SILENT_LOGGER,
    warn: (text: string) => {
      warnings.push(text);
      stop('SIGTERM');
    },
  };
  assert.equal(await waitUntilHostResolves('no-such-host.invalid', logger, stopped), false);
  assertMentions(warnings.join(), 'no-such-host.invalid');
  assert.match(warnings.join(), /ENOTFOUND|EAI_AGAIN/);
});
