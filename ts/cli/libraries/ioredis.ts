// The build replaces this file's output with a bundle of the library; see scripts/lib/bundles.mjs.
export { Redis } from 'ioredis';
