// The web console's charts of the cluster's activity in the last hour, drawn with uPlot. Each chart shows its latest
// values above it, or the values under the pointer.
import { useEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import { formatBytes, formatDuration } from '../base/format.js';
import { SAMPLE_INTERVAL_MS, type TrendPoint } from '../doctor/trend.js';
import { Facts } from './components.js';

interface ChartSpec {
  readonly title: string;
  readonly lines: readonly (readonly [field: keyof TrendPoint, label: string])[];
  readonly format: (value: number) => string;
  /** The allowed distances between ticks of the y axis. */
  readonly tickIncrements?: number[];
}

const formatCompact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 }).format;
const BYTE_AXIS = { format: formatBytes, tickIncrements: Array.from({ length: 50 }, (_, i) => 2 ** i) };
const CHARTS: readonly ChartSpec[] = [
  {
    title: 'Throughput',
    lines: [
      ['writesPerSecond', 'writes/s'],
      ['readsPerSecond', 'reads/s'],
    ],
    format: formatCompact,
  },
  {
    title: 'Write latency',
    lines: [
      ['writeMsP50', 'median'],
      ['writeMsP99', 'p99'],
    ],
    format: formatDuration,
  },
  { title: 'Log', lines: [['logBytes', 'largest node']], ...BYTE_AXIS },
  { title: 'Store', lines: [['storeBytes', 'largest node']], ...BYTE_AXIS },
];
const TIME_RANGE_MINUTES = { '5 min': 5, '15 min': 15, '1 hour': 60 };
const MINUTE_MS = 60_000;
const CHART_HEIGHT_PX = 132;

/** `theme` is part of each chart's key, so that the charts are recreated with new colours when it changes. */
export function Charts({ points, theme }: { points: readonly TrendPoint[]; theme: string }) {
  const [minutes, setMinutes] = useState(60);
  const visiblePoints = points.filter(({ timeMs }) => timeMs >= (points.at(-1)?.timeMs ?? 0) - minutes * MINUTE_MS);
  return (
    <section aria-label="Activity">
      <div class="row title">
        <h2>Activity</h2>
        <div class="switch">
          {Object.entries(TIME_RANGE_MINUTES).map(([name, span]) => (
            <button key={name} type="button" aria-pressed={span === minutes} onClick={() => setMinutes(span)}>
              {name}
            </button>
          ))}
        </div>
      </div>
      <div class="charts">
        {CHARTS.map((spec) => (
          <Chart key={spec.title + theme} spec={spec} points={visiblePoints} />
        ))}
      </div>
    </section>
  );
}

function Chart({ spec, points }: { spec: ChartSpec; points: readonly TrendPoint[] }) {
  const container = useRef<HTMLDivElement>(null);
  const [plot, setPlot] = useState<uPlot>();
  const [hoveredMs, setHoveredMs] = useState<number>();
  useEffect(() => {
    const element = container.current as HTMLDivElement;
    const chart = new uPlot(plotOptions(spec, element, setHoveredMs), toPlotData(spec, points), element);
    const observer = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: CHART_HEIGHT_PX }));
    observer.observe(element);
    setPlot(chart);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, []);
  useEffect(() => plot?.setData(toPlotData(spec, points)), [plot, points[0], points.at(-1)]);
  const hoveredPoint = points.find(({ timeMs }) => timeMs === hoveredMs);
  const values = spec.lines.map(([field, label]) => {
    const value = (hoveredPoint ?? points.at(-1))?.[field] ?? null;
    return [label, value === null ? '–' : spec.format(value)];
  });
  const peaks = spec.lines.map(
    ([field, label]) => `${label} up to ${spec.format(Math.max(0, ...points.map((point) => point[field] ?? 0)))}`,
  );
  return (
    <div class="card chart">
      <h3>
        {spec.title}
        <span>{hoveredPoint && new Date(hoveredPoint.timeMs).toLocaleTimeString()}</span>
      </h3>
      <Facts facts={Object.fromEntries(values)} />
      <div ref={container} class="plot" role="img" aria-label={`${spec.title}: ${peaks.join(', ')}`} />
    </div>
  );
}

/**
 * Converts points to uPlot's column format. It inserts a null point where samples are missing, so that no line is drawn
 * across a period in which the node was down.
 */
function toPlotData({ lines }: ChartSpec, points: readonly TrendPoint[]): uPlot.AlignedData {
  const rows = points.flatMap((point, i): (Partial<TrendPoint> & { timeMs: number })[] => {
    // One or two missing samples do not interrupt the line.
    const followsGap = point.timeMs - (points[i - 1] ?? point).timeMs > 3 * SAMPLE_INTERVAL_MS;
    return followsGap ? [{ timeMs: point.timeMs - 1 }, point] : [point];
  });
  return [rows.map(({ timeMs }) => timeMs), ...lines.map(([field]) => rows.map((row) => row[field] ?? null))];
}

function plotOptions(
  { lines, format, tickIncrements }: ChartSpec,
  element: HTMLElement,
  onHover: (ms: number | undefined) => void,
): uPlot.Options {
  const style = getComputedStyle(element);
  const colour = (name: string): string => style.getPropertyValue(`--${name}`).trim();
  const axis = { stroke: colour('muted'), font: `11px ${style.fontFamily}`, ticks: { show: false } };
  const formatTime = new Intl.DateTimeFormat('en', { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' }).format;
  return {
    width: element.clientWidth,
    height: CHART_HEIGHT_PX,
    // Timestamps are in milliseconds.
    ms: 1,
    padding: [8, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, sync: { key: 'all' } },
    hooks: { setCursor: [({ cursor, data }) => onHover(data[0][cursor.idx ?? -1])] },
    scales: {
      x: { range: ({ data: [times] }) => timeRange(times[0] ?? Date.now(), times[times.length - 1] ?? Date.now()) },
      y: { range: (_, __, max) => [0, max > 0 ? max * 1.15 : 1] },
    },
    axes: [
      {
        ...axis,
        size: 22,
        space: 48,
        grid: { show: false },
        incrs: [1, 2, 5, 10, 15, 30, 60].map((n) => n * MINUTE_MS),
        values: (_, ticks) => ticks.map((ms) => formatTime(ms)),
      },
      {
        ...axis,
        size: 54,
        space: 28,
        grid: { stroke: colour('border'), width: 1 },
        ...(tickIncrements && { incrs: tickIncrements }),
        values: (_, ticks) => ticks.map((value) => format(value).replace('.0 ', ' ')),
      },
    ],
    series: [
      {},
      ...lines.map((_, i): uPlot.Series => {
        const stroke = colour(i === 0 ? 'accent' : 'secondary');
        return {
          stroke,
          // The suffix is a hexadecimal alpha value: about 10% opacity.
          fill: `${stroke}18`,
          width: 1.5,
          points: { show: false, size: 4, fill: stroke, filter: isolatedPointIndexes },
        };
      }),
    ],
  };
}

/** Returns the range of the x axis, which spans at least two minutes. */
function timeRange(firstMs: number, lastMs: number): [number, number] {
  return [Math.min(firstMs, lastMs - 2 * MINUTE_MS), lastMs];
}

/**
 * Returns the indexes of values that have a gap on both sides. They are not part of any line, so they are drawn as
 * dots.
 */
function isolatedPointIndexes({ data }: uPlot, series: number): number[] {
  const isPresent = Array.from(data[series] ?? [], (value) => typeof value === 'number');
  return isPresent.flatMap((hasValue, i) => (hasValue && !isPresent[i - 1] && !isPresent[i + 1] ? [i] : []));
}
