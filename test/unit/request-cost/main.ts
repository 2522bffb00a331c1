// The measuring process, which budget.test.ts starts. It prints the cost of each case as JSON.
import crypto from 'node:crypto';
import { register, syncBuiltinESMExports } from 'node:module';
import { seededRandom } from '../../../ts/base/random.js';
import { JavaScriptCalls } from './counters.js';

// Hash tables take their secret seeds from these generators, and collisions cause calls.
const random = seededRandom(1);
Math.random = random;
Object.assign(crypto, {
  randomInt: (bound: number) => Math.floor(random() * bound),
  randomBytes: (length: number) => Buffer.from(Array.from({ length }, () => random() * 256)),
});
syncBuiltinESMExports();

register('./module-hooks.js', import.meta.url);
const calls = new JavaScriptCalls();
await calls.start();
const { measureCases } = await import('./measure.js');
process.stdout.write(JSON.stringify(await measureCases(calls)));
