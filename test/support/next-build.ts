// A future release, which runs the same code as this one but supports one more feature level.
import { type Build, highestLevel } from '../../ts/base/feature-level.js';
import { BUILD } from '../../ts/base/version.js';

export const OLD_LEVEL = highestLevel(BUILD.levels).number;
export const NEW_LEVEL = OLD_LEVEL + 1;
export const NEXT_BUILD: Build = {
  version: '99.0.0',
  levels: [...BUILD.levels, { number: NEW_LEVEL, since: '99.0.0' }],
};
