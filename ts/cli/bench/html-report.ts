// Renders benchmark results as one HTML file that loads nothing else. ts/console/bench-report.ts draws its charts.
import { readFile } from 'node:fs/promises';
import type { ChartAxis, LineChart } from '../../base/line-chart.js';
import { packageFile } from '../../base/package-files.js';
import { type LatencySummary, PERCENTILES } from './histogram.js';
import type { BenchPlan } from './plan.js';
import {
  type BenchResult,
  type BenchResults,
  describeCaveats,
  describeClusterOf,
  describeErrors,
  describeLoad,
  describeLoop,
  describeResources,
  describeThroughput,
  describeVerdict,
  latencyTable,
  SWEEP_INTERRUPTED,
  SWEEP_PERCENTILES,
  sweepTable,
} from './report.js';

const LATENCY_AXIS: ChartAxis = { label: 'latency', unit: 'microseconds' };
const THROUGHPUT_AXIS: ChartAxis = { label: 'operations/s', unit: 'count' };
const TIME_AXIS: ChartAxis = { label: 'seconds', unit: 'count' };

type NamedLatency = readonly [name: string, latency: LatencySummary];

/** Escapes text for the content of an element, or for an attribute in single quotes. */
const escapeHtml = (text: string): string => text.replace(/[&<>']/g, (character) => `&#${character.charCodeAt(0)};`);
const element = (tag: string, text: string): string => `<${tag}>${escapeHtml(text)}</${tag}>`;
const paragraphs = (style: 'muted' | 'ok' | 'warning' | 'critical', ...texts: readonly string[]): string =>
  texts.map((text) => `<p class="${style}">${escapeHtml(text)}</p>`).join('');

function table([head = [], ...body]: readonly (readonly string[])[]): string {
  const row = (tag: string, cells: readonly string[]): string =>
    `<tr>${cells.map((cell) => element(tag, cell)).join('')}</tr>`;
  const rows = [row('th', head), ...body.map((cells) => row('td', cells))];
  return `<div class="table" tabindex="0"><table>${rows.join('\n')}</table></div>`;
}

function figure(title: string, chart: LineChart): string {
  if (chart.points.every(({ ys }) => ys.every((y) => y === null))) return '';
  return `<figure>${element('figcaption', title)}<div data-chart='${escapeHtml(JSON.stringify(chart))}'></div></figure>`;
}

/** The curves omit a closed loop, whose latencies leave out the time that callers would have queued. */
function sweepSection(results: BenchResults): string {
  const steps = results.filter(({ plan }) => plan.rate > 0);
  const figures = [...new Set(steps.flatMap(({ kinds }) => Object.keys(kinds)))].map((kind) =>
    figure(kind, {
      x: { ...THROUGHPUT_AXIS, label: 'total operations/s' },
      y: LATENCY_AXIS,
      lineLabels: SWEEP_PERCENTILES,
      points: steps.map(({ perSecond, kinds }) => ({
        x: perSecond,
        ys: SWEEP_PERCENTILES.map((name) => kinds[kind]?.percentilesOfAllUs[name] ?? null),
      })),
    }),
  );
  return `<section>
<h2>Latency against throughput</h2>
<div class="figures">${figures.join('')}</div>
${table(sweepTable(results))}
</section>`;
}

function latenciesOf({ kinds }: BenchResult): NamedLatency[] {
  const latencies: NamedLatency[] = [];
  for (const [kind, { latency, serviceLatency }] of Object.entries(kinds)) {
    if (latency) latencies.push([kind, latency]);
    if (serviceLatency) latencies.push([`${kind}, from sending`, serviceLatency]);
  }
  return latencies;
}

function percentileFigure(latencies: readonly NamedLatency[]): string {
  return figure('Latency by percentile', {
    x: { label: 'percentile', unit: 'percentile' },
    y: LATENCY_AXIS,
    lineLabels: latencies.map(([name]) => name),
    points: PERCENTILES.map((x) => ({ x, ys: latencies.map(([, latency]) => latency.percentilesUs[`p${x}`] ?? null) })),
  });
}

function timelineFigures({ timeline }: BenchResult): string {
  const throughput = figure('Throughput over time', {
    x: TIME_AXIS,
    y: THROUGHPUT_AXIS,
    lineLabels: ['succeeded', 'failed'],
    failureLine: 1,
    points: timeline.map(({ seconds, perSecond, errorsPerSecond }) => ({
      x: seconds,
      ys: [perSecond, errorsPerSecond],
    })),
  });
  const latency = figure('Latency over time', {
    x: TIME_AXIS,
    y: LATENCY_AXIS,
    lineLabels: ['p50', 'p99'],
    points: timeline.map(({ seconds, p50Us, p99Us }) => ({ x: seconds, ys: [p50Us ?? null, p99Us ?? null] })),
  });
  return throughput + latency;
}

function stepSection(result: BenchResult): string {
  const verdicts = result.thresholds.map((each) => paragraphs(each.passed ? 'ok' : 'critical', describeVerdict(each)));
  return `<section>
${element('h2', `${result.plan.workload}, ${describeLoop(result.plan)}`)}
<div>
${paragraphs('muted', describeThroughput(result))}
${verdicts.join('')}
${paragraphs('critical', ...describeErrors(result))}
${paragraphs('warning', ...describeCaveats(result))}
</div>
<div class="figures">${timelineFigures(result)}${percentileFigure(latenciesOf(result))}</div>
${table(latencyTable(result))}
<div>${paragraphs('muted', ...describeResources(result))}</div>
</section>`;
}

function describeKeys(plan: BenchPlan): string {
  return [
    `${plan.keys.toLocaleString('en-US')} keys${plan.spread ? ' in all shards' : ''}`,
    `compressibility ${plan.compressibility}`,
    `${plan.distribution} distribution`,
    `${plan.workload === 'mixed' ? `${plan.readPercent}% ` : ''}${plan.consistency} reads`,
    `seed ${plan.seed}`,
  ].join(', ');
}

export async function renderHtmlReport(results: BenchResults, isInterruptedSweep = false): Promise<string> {
  const readBundled = (name: string) => readFile(packageFile(`console/${name}`), 'utf8');
  const [{ plan, startedAt }] = results;
  const title = `eraft bench ${plan.workload}`;
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
${element('title', title)}
<style>${await readBundled('bench-report.css')}</style>
<main>
<div>
${element('h1', title)}
${isInterruptedSweep ? paragraphs('warning', SWEEP_INTERRUPTED) : ''}
${paragraphs('muted', `${new Date(startedAt).toUTCString()}, on ${plan.endpoints.join(', ')}`, describeClusterOf(results[0]))}
${paragraphs('muted', `${describeLoad(plan)}, ${describeKeys(plan)}`)}
${paragraphs('muted', 'In an open loop, latency counts from the time at which an operation was due, unless marked "from sending".')}
</div>
${results.length > 1 ? sweepSection(results) : ''}
${results.map(stepSection).join('\n')}
</main>
<script type="module">${await readBundled('bench-report.js')}</script>
</html>
`;
}
