// The SVG charts of the benchmarks page, drawn by Observable Plot.
import * as Plot from '@observablehq/plot';
import { parseHTML } from 'linkedom';
import type { TimelinePoint } from '../runner/scenario.js';
import { formatNumber } from '../runner/tables.js';

export interface Bar {
  /** The label of the group of bars to which this one belongs. */
  readonly group: string;
  readonly system: string;
  readonly value: number;
}

export interface Point {
  readonly system: string;
  readonly x: number;
  readonly y: number;
}

const COLOR = { domain: ['eraft', 'etcd'], range: ['#0b62c4', '#b45309'] };

/** Draws horizontal bars, each labelled with its system and value. */
export function barChart(label: string, bars: readonly Bar[]): string {
  const position = { x: 'value', y: 'system', fy: 'group' };
  const text = ({ system, value }: Bar): string => `${formatNumber(value)}  ${system}`;
  return toSvg({
    height: 80 + 28 * bars.length,
    marginLeft: 120,
    marginRight: 120,
    x: { label, labelAnchor: 'center', labelArrow: false, ticks: 5 },
    y: { axis: null },
    fy: { label: null, axis: 'left', padding: 0.2, domain: bars.map(({ group }) => group) },
    marks: [
      Plot.barX(bars, { ...position, fill: 'system' }),
      Plot.text(bars, { ...position, text, textAnchor: 'start', dx: 6 }),
    ],
  });
}

/** Draws one line for each system, on logarithmic axes. */
export function lineChart(xLabel: string, yLabel: string, points: readonly Point[]): string {
  const axis = { type: 'log', grid: true, labelArrow: false, inset: 16, tickFormat: ',' } as const;
  const position = { x: 'x', y: 'y', z: 'system' };
  return toSvg({
    height: 360,
    marginTop: 36,
    marginLeft: 56,
    marginRight: 56,
    x: { ...axis, label: xLabel, labelAnchor: 'center', ticks: 5 },
    y: { ...axis, label: yLabel, ticks: 6 },
    marks: [
      Plot.line(points, { ...position, stroke: 'system', marker: 'circle' }),
      Plot.text(points, Plot.selectLast({ ...position, text: 'system', fill: 'system', textAnchor: 'start', dx: 10 })),
    ],
  });
}

/** Draws one figure over time, with a labelled line at the start of each step. */
export function timeChart(figure: string, points: readonly TimelinePoint[]): string {
  const x = ({ seconds }: TimelinePoint): number => seconds / 60;
  const starts = points.filter(({ step }, i) => step !== points[i - 1]?.step);
  // A label moves to the right if it would overlap the previous one.
  const gap = (points.at(-1)?.seconds ?? 0) / 50;
  const labels: TimelinePoint[] = [];
  for (const start of starts)
    labels.push({ ...start, seconds: Math.max(start.seconds, (labels.at(-1)?.seconds ?? -gap) + gap) });
  return toSvg({
    height: 340,
    marginTop: 96,
    marginLeft: 64,
    marginRight: 48,
    x: { label: 'Minutes', labelAnchor: 'center', labelArrow: false },
    y: { label: figure, labelAnchor: 'center', labelArrow: false, grid: true, zero: true, ticks: 5, tickFormat: '~s' },
    marks: [
      Plot.ruleX(starts, { x, stroke: '#c4c9d0' }),
      Plot.text(labels, {
        x,
        text: 'step',
        frameAnchor: 'top',
        textAnchor: 'start',
        rotate: -90,
        dy: -4,
        dx: -4,
        fontSize: 11,
      }),
      Plot.line(points, { x, y: ({ figures }: TimelinePoint) => figures[figure], stroke: () => 'eraft' }),
    ],
  });
}

/** The background is opaque, so that the chart is legible on a dark page too. */
function toSvg(options: Plot.PlotOptions): string {
  const { document } = parseHTML('<html></html>');
  const style = { background: 'white', color: '#1d232b', fontSize: '14px' };
  const svg = Plot.plot({ ...options, document, style, color: COLOR, width: 720, marginBottom: 50 });
  svg.setAttribute('xmlns', 'http://www.w3.org/2000/svg');
  return `${svg.outerHTML}\n`;
}
