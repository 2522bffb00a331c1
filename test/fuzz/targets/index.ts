import { basename } from 'node:path';
import { listFiles } from '../../support/sources.js';
import type { Target } from '../decoder.js';
import { ACCESS } from './access.js';
import { CLIENT_FRAMES } from './client-frames.js';
import { HTTP } from './http.js';
import { PEERS } from './peers.js';
import { RESP } from './resp.js';
import { RESPONSES } from './responses.js';
import { SETTINGS } from './settings.js';

/** The TypeScript fuzz targets, by the name that `npm run test:fuzz` accepts. Each is a set of decoders. */
export const TARGETS: Readonly<Record<string, Target>> = {
  'client-frames': CLIENT_FRAMES,
  responses: RESPONSES,
  peers: PEERS,
  http: HTTP,
  resp: RESP,
  access: ACCESS,
  settings: SETTINGS,
};

export const RUST_TARGETS = listFiles('native/fuzz/fuzz_targets', ['.rs']).map((file) => basename(file, '.rs'));
