// The official test suite of abstract-level. It needs tape, so suites.test.ts runs it in a separate process.
import suite from 'abstract-level/test/index.js';
import { Store } from 'eraft';
import { EraftLevel } from 'eraft/level';
import test from 'tape';

const store = await Store.open({ dir: process.env.SUITE_DIR, timeoutMs: 30_000 });
let instanceCount = 0;
suite({ test, factory: (options) => new EraftLevel(store, { ...options, prefix: `${instanceCount++}/` }) });
test.onFinish(() => store.close());
