// Draws the charts of `eraft bench --report`. This script is bundled with the web console, whose chart library and
// styles it shares, and ts/cli/bench/html-report.ts copies it into each report.
import uPlot from 'uplot';
import type { ChartAxis, LineChart } from '../base/line-chart.js';

const CHART_HEIGHT_PX = 280;
const LINE_COLOURS = ['accent', 'secondary', 'warning', 'muted'];

const formatCompact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 }).format;
/** A percentile is plotted as its number of nines, which gives the tail as much room as the median. */
const toNines = (percent: number): number => -Math.log10(1 - percent / 100);

function formatValue({ unit }: ChartAxis, value: number | null): string {
  if (value === null) return '';
  if (unit === 'count') return formatCompact(value);
  if (unit === 'percentile') return `p${Number((100 - 100 / 10 ** value).toFixed(4))}`;
  // The value is in microseconds. From 999.5 ms, three significant digits would be shown as "1K ms".
  return value < 999_500 ? `${formatCompact(value / 1e3)} ms` : `${formatCompact(value / 1e6)} s`;
}

/** uPlot connects points from left to right, but the curve of a sweep turns back when overload lowers throughput. */
function connectInOrder(points: LineChart['points']): uPlot.Series.PathBuilder {
  return (plot, series) => {
    const stroke = new Path2D();
    let followsGap = true;
    for (const { x, ys } of points) {
      const y = ys[series - 1] ?? null;
      if (y !== null)
        stroke[followsGap ? 'moveTo' : 'lineTo'](plot.valToPos(x, 'x', true), plot.valToPos(y, 'y', true));
      followsGap = y === null;
    }
    return { stroke };
  };
}

function plotOptions({ x, y, lineLabels, failureLine, points }: LineChart, element: HTMLElement): uPlot.Options {
  const style = getComputedStyle(element);
  const colour = (name = 'muted'): string => style.getPropertyValue(`--${name}`).trim();
  const font = `12px ${style.fontFamily}`;
  const axisOptions = (axis: ChartAxis): uPlot.Axis => ({
    label: axis.label,
    font,
    labelFont: font,
    stroke: colour(),
    ticks: { show: false },
    grid: { stroke: colour('border'), width: 1 },
    values: (_, ticks) => ticks.map((value) => formatValue(axis, value)),
    ...(axis.unit === 'percentile' && { splits: [50, 90, 99, 99.9, 99.99].map(toNines) }),
  });
  const fromZero: uPlot.Scale = { time: false, range: (_, __, max) => [0, max > 0 ? max * 1.05 : 1] };
  const lines = lineLabels.map(
    (label, i): uPlot.Series => ({
      label,
      stroke: colour(i === failureLine ? 'critical' : LINE_COLOURS[i]),
      width: 2,
      paths: connectInOrder(points),
      value: (_, value) => formatValue(y, value),
    }),
  );
  return {
    width: element.clientWidth,
    height: CHART_HEIGHT_PX,
    cursor: { y: false, drag: { x: false } },
    scales: { x: fromZero, y: y.unit === 'microseconds' ? { distr: /* logarithmic */ 3 } : fromZero },
    axes: [
      { ...axisOptions(x), size: 28 },
      { ...axisOptions(y), size: 60 },
    ],
    series: [{ label: x.label, value: (_, value) => formatValue(x, value) }, ...lines],
  };
}

function drawChart(element: HTMLElement): void {
  const chart = JSON.parse(element.dataset.chart ?? '') as LineChart;
  const points = chart.points.map(({ x, ys }) => ({ x: chart.x.unit === 'percentile' ? toNines(x) : x, ys }));
  const sorted = points.toSorted((a, b) => a.x - b.x);
  const columns = chart.lineLabels.map((_, line) => sorted.map(({ ys }) => ys[line] ?? null));
  const plot = new uPlot(plotOptions({ ...chart, points }, element), [sorted.map(({ x }) => x), ...columns], element);
  new ResizeObserver(() => plot.setSize({ width: element.clientWidth, height: CHART_HEIGHT_PX })).observe(element);
}

if (matchMedia('(prefers-color-scheme: dark)').matches) document.documentElement.dataset.theme = 'dark';
for (const element of document.querySelectorAll<HTMLElement>('[data-chart]')) drawChart(element);
