import type { Build } from './feature-level.js';

/** The package version. It is hard-coded so that it survives bundling, and a test compares it with package.json. */
export const VERSION = '0.1.0';

/** The feature levels that this version supports. docs/internals/add-a-command.md describes when and how to add one. */
export const BUILD: Build = { version: VERSION, levels: [{ number: 1, since: '0.1.0' }] };
