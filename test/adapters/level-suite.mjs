// The suite that abstract-level publishes. It speaks tape, so suites.test.ts runs it as a process of its own.
import suite from 'abstract-level/test/index.js';
import { Store } from 'eraft';
import { EraftLevel } from 'eraft/level';
import test from 'tape';

const store = await Store.open({ dir: process.env.SUITE_DIR, timeoutMs: 30_000 });
let made = 0;
suite({ test, factory: (options) => new EraftLevel(store, { ...options, prefix: `${made++}/` }) });
test.onFinish(() => store.close());
