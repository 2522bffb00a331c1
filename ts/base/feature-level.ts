/**
 * A version of replicated behavior, which all nodes must support before any node uses it. See
 * docs/how-to/operate/upgrade.md.
 */
export interface FeatureLevel {
  readonly number: number;
  /** The first version of eraft that supports this level. */
  readonly since: string;
}

/** A version of eraft and the feature levels that it supports. */
export interface Build {
  readonly version: string;
  /** In ascending order. */
  readonly levels: readonly [FeatureLevel, ...FeatureLevel[]];
}

/** The summary of a `Build` that a node sends to its peers. */
export interface BuildInfo {
  readonly version: string;
  readonly levelMin: number;
  readonly levelMax: number;
}

export function toBuildInfo({ version, levels }: Build): BuildInfo {
  return { version, levelMin: levels[0].number, levelMax: highestLevel(levels).number };
}

export function highestLevel(levels: Build['levels']): FeatureLevel {
  return levels.at(-1) ?? levels[0];
}

/** Returns an error message if the build is too old for the cluster's feature level, and undefined otherwise. */
export function checkBuildNotTooOld(
  { number, since }: FeatureLevel,
  { version, levelMax }: Omit<BuildInfo, 'levelMin'>,
): string | undefined {
  if (levelMax >= number) return undefined;
  return `eraft ${version} does not support the active feature level ${number}: install eraft ${since} or newer`;
}

/**
 * Returns an error message if the build is too old or too new for the cluster's feature level, and undefined otherwise.
 */
export function checkBuildSupportsLevel(level: FeatureLevel, build: BuildInfo): string | undefined {
  const { version, levelMin } = build;
  if (levelMin <= level.number) return checkBuildNotTooOld(level, build);
  return (
    `eraft ${version} requires feature level ${levelMin}, but the active level is ${level.number}: ` +
    'first upgrade all nodes to an intermediate version that supports both levels'
  );
}
