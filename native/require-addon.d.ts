export function requireAddon(): typeof import('./index.js');
