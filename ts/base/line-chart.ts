// The description of a chart in a benchmark report. The CLI writes it into the page, and the page's script draws it.

export interface ChartAxis {
  readonly label: string;
  /** Latencies and percentiles have logarithmic scales. */
  readonly unit: 'count' | 'microseconds' | 'percentile';
}

export interface LineChart {
  readonly x: ChartAxis;
  readonly y: ChartAxis;
  readonly lineLabels: readonly string[];
  /** The index of the line that shows failures, if there is one. */
  readonly failureLine?: number;
  /** The points in the order in which they are connected. `ys` has a value for each line, or null for a gap. */
  readonly points: readonly { readonly x: number; readonly ys: readonly (number | null)[] }[];
}
