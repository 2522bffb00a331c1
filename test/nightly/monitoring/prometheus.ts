// A real Prometheus with the rules of deploy/prometheus/alerts.yml.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { startServer } from '../../support/other-servers.js';
import { freePort } from '../../support/ports.js';
import { readText } from '../../support/sources.js';

type Labels = Readonly<Record<string, string>>;

/** Starts Prometheus in `dir`. The rules are unchanged, except that they wait a second for each minute. */
export async function startPrometheus(dir: string, targets: readonly string[]) {
  const config = {
    global: { scrape_interval: '1s', evaluation_interval: '1s' },
    rule_files: ['alerts.yml'],
    scrape_configs: [{ job_name: 'eraft', static_configs: [{ targets }] }],
  };
  writeFileSync(join(dir, 'prometheus.yml'), JSON.stringify(config));
  writeFileSync(join(dir, 'alerts.yml'), readText('deploy/prometheus/alerts.yml').replaceAll(/( for: \d+)m/g, '$1s'));
  const port = await freePort();
  const stop = await startServer(
    'prometheus',
    ['--config.file=prometheus.yml', '--storage.tsdb.path=data', `--web.listen-address=127.0.0.1:${port}`],
    dir,
    port,
  );
  /** Returns the labels of the series that a PromQL expression selects. */
  const select = async (query: string): Promise<Labels[]> => {
    const response = await fetch(`http://127.0.0.1:${port}/api/v1/query?${new URLSearchParams({ query })}`);
    const { data } = (await response.json()) as { data: { result: { metric: Labels }[] } };
    return data.result.map(({ metric }) => metric);
  };
  return { select, [Symbol.asyncDispose]: stop };
}
