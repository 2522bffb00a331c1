// Generates load on the HTTP API with `wrk`.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { BenchError } from '../lib/errors.js';
import { requireProgram } from '../lib/programs.js';
import { type Context, FAILED, P50, P99, RATE } from '../runner/scenario.js';
import type { Outcome } from './driver.js';
import { type DataSet, KEY_BYTES } from './load.js';

/** Its arguments are the method, the number of keys and the size of a value. Its last line of output is the result. */
const SCRIPT = `
function init(args)
  method, keys = args[1], tonumber(args[2])
  body = method == "PUT" and string.rep("v", tonumber(args[3])) or nil
end
function request()
  return wrk.format(method, string.format("/v1/kv/%0${KEY_BYTES}d", math.random(0, keys - 1)), nil, body)
end
function done(summary, latency)
  local errors = summary.errors
  print(summary.duration, summary.requests, errors.status, errors.connect + errors.read + errors.write + errors.timeout,
    latency:percentile(50), latency:percentile(99))
end`;

/** Only successful responses count as operations, but the latencies include the others. `wrk` runs for whole seconds. */
export async function runWrk(
  { workspace, seconds }: Context,
  endpoint: string,
  { keys, valueBytes }: DataSet,
  method: 'GET' | 'PUT',
  connections: number,
): Promise<Outcome> {
  const script = join(workspace.dir, 'requests.lua');
  writeFileSync(script, SCRIPT);
  const flags = `-t 1 -c ${connections} -d ${Math.ceil(seconds)} --timeout 60`.split(' ');
  const args = [...flags, '-s', script, `http://${endpoint}`, '--', method, String(keys), String(valueBytes)];
  const output = await workspace.run(await requireProgram('wrk', workspace), args);
  const result = output.trim().split('\n').at(-1)?.split('\t').map(Number) ?? [];
  const [micros = 0, responses = 0, rejected = 0, socketErrors = 0, p50 = 0, p99 = 0] = result;
  const operations = responses - rejected;
  if (!(operations > 0)) throw new BenchError(`wrk received no successful response:\n${output}`);
  const failedPercent = (100 * (rejected + socketErrors)) / (responses + socketErrors);
  const rate = (1e6 * operations) / micros;
  return { operations, figures: { [RATE]: rate, [P50]: p50 / 1_000, [P99]: p99 / 1_000, [FAILED]: failedPercent } };
}
