// Charts of the last hour. Each chart shows its latest values above it, or the values under the pointer.
import { useEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import { amount, duration } from '../ts/base/words.js';
import { SAMPLE_INTERVAL_MS, type TrendPoint } from '../ts/doctor/trend.js';

interface Subject {
  readonly title: string;
  readonly lines: readonly (readonly [field: keyof TrendPoint, label: string])[];
  readonly format: (value: number) => string;
  /** The allowed distances between ticks of the y axis. */
  readonly steps?: number[];
}

const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 }).format;
const BYTES = { format: amount, steps: Array.from({ length: 50 }, (_, i) => 2 ** i) };
const SUBJECTS: readonly Subject[] = [
  {
    title: 'Throughput',
    lines: [
      ['writesPerSecond', 'writes/s'],
      ['readsPerSecond', 'reads/s'],
    ],
    format: compact,
  },
  {
    title: 'Write latency',
    lines: [
      ['writeMsP50', 'median'],
      ['writeMsP99', 'p99'],
    ],
    format: duration,
  },
  { title: 'Log', lines: [['logBytes', 'largest node']], ...BYTES },
  { title: 'Store', lines: [['storeBytes', 'largest node']], ...BYTES },
];
const SPANS = { '5 min': 5, '15 min': 15, '1 hour': 60 };
const MINUTE = 60_000;
const HEIGHT = 132;

export function Charts({ points, theme }: { points: readonly TrendPoint[]; theme: string }) {
  const [minutes, setMinutes] = useState(60);
  const shown = points.filter(({ timeMs }) => timeMs >= (points.at(-1)?.timeMs ?? 0) - minutes * MINUTE);
  return (
    <section aria-label="Activity">
      <div class="row title">
        <h2>Activity</h2>
        <div class="switch">
          {Object.entries(SPANS).map(([name, span]) => (
            <button key={name} type="button" aria-pressed={span === minutes} onClick={() => setMinutes(span)}>
              {name}
            </button>
          ))}
        </div>
      </div>
      <div class="charts">
        {SUBJECTS.map((subject) => (
          <Chart key={subject.title + theme} subject={subject} points={shown} />
        ))}
      </div>
    </section>
  );
}

function Chart({ subject, points }: { subject: Subject; points: readonly TrendPoint[] }) {
  const place = useRef<HTMLDivElement>(null);
  const [plot, setPlot] = useState<uPlot>();
  const [pointedMs, setPointedMs] = useState<number>();
  useEffect(() => {
    const element = place.current as HTMLDivElement;
    const made = new uPlot(optionsOf(subject, element, setPointedMs), columnsOf(subject, points), element);
    const observer = new ResizeObserver(() => made.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    setPlot(made);
    return () => {
      observer.disconnect();
      made.destroy();
    };
  }, []);
  useEffect(() => plot?.setData(columnsOf(subject, points)), [plot, points[0], points.at(-1)]);
  const pointed = points.find(({ timeMs }) => timeMs === pointedMs);
  const peaks = subject.lines.map(
    ([field, label]) => `${label} up to ${subject.format(Math.max(0, ...points.map((point) => point[field] ?? 0)))}`,
  );
  return (
    <div class="card chart">
      <h3>
        {subject.title}
        <span>{pointed && new Date(pointed.timeMs).toLocaleTimeString()}</span>
      </h3>
      <dl>
        {subject.lines.map(([field, label]) => {
          const value = (pointed ?? points.at(-1))?.[field] ?? null;
          return (
            <div key={field}>
              <dt>{label}</dt>
              <dd>{value === null ? '–' : subject.format(value)}</dd>
            </div>
          );
        })}
      </dl>
      <div ref={place} class="plot" role="img" aria-label={`${subject.title}: ${peaks.join(', ')}`} />
    </div>
  );
}

/**
 * Converts points to uPlot's column format. It inserts a null point where samples are missing, so that no line is drawn
 * across a period in which the node was down.
 */
function columnsOf({ lines }: Subject, points: readonly TrendPoint[]): uPlot.AlignedData {
  const rows = points.flatMap((point, i): (Partial<TrendPoint> & { timeMs: number })[] => {
    const isLate = point.timeMs - (points[i - 1] ?? point).timeMs > 3 * SAMPLE_INTERVAL_MS;
    return isLate ? [{ timeMs: point.timeMs - 1 }, point] : [point];
  });
  return [rows.map(({ timeMs }) => timeMs), ...lines.map(([field]) => rows.map((row) => row[field] ?? null))];
}

function optionsOf(
  { lines, format, steps }: Subject,
  element: HTMLElement,
  onPoint: (ms: number | undefined) => void,
): uPlot.Options {
  const style = getComputedStyle(element);
  const colour = (name: string): string => style.getPropertyValue(`--${name}`).trim();
  const axis = { stroke: colour('muted'), font: `11px ${style.fontFamily}`, ticks: { show: false } };
  const clock = new Intl.DateTimeFormat('en', { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' }).format;
  return {
    width: element.clientWidth,
    height: HEIGHT,
    ms: 1,
    padding: [8, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, sync: { key: 'all' } },
    hooks: { setCursor: [({ cursor, data }) => onPoint(data[0][cursor.idx ?? -1])] },
    scales: {
      x: { range: ({ data: [times] }) => spanOf(times[0] ?? Date.now(), times[times.length - 1] ?? Date.now()) },
      y: { range: (_, __, max) => [0, max > 0 ? max * 1.15 : 1] },
    },
    axes: [
      {
        ...axis,
        size: 22,
        space: 48,
        grid: { show: false },
        incrs: [1, 2, 5, 10, 15, 30, 60].map((n) => n * MINUTE),
        values: (_, all) => all.map((ms) => clock(ms)),
      },
      {
        ...axis,
        size: 54,
        space: 28,
        grid: { stroke: colour('border'), width: 1 },
        ...(steps && { incrs: steps }),
        values: (_, all) => all.map((value) => format(value).replace('.0 ', ' ')),
      },
    ],
    series: [
      {},
      ...lines.map((_, i): uPlot.Series => {
        const stroke = colour(i === 0 ? 'accent' : 'secondary');
        return {
          stroke,
          fill: `${stroke}18`,
          width: 1.5,
          points: { show: false, size: 4, fill: stroke, filter: lonely },
        };
      }),
    ],
  };
}

function spanOf(firstMs: number, lastMs: number): [number, number] {
  return [Math.min(firstMs, lastMs - 2 * MINUTE), lastMs];
}

/**
 * Returns the indexes of values that have a gap on both sides. They are not part of any line, so they are drawn as
 * dots.
 */
function lonely({ data }: uPlot, series: number): number[] {
  const values = Array.from(data[series] ?? [], (value) => typeof value === 'number');
  return values.flatMap((is, i) => (is && !values[i - 1] && !values[i + 1] ? [i] : []));
}
