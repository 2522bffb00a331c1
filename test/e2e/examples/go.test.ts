// Runs the programs in examples/go against a real node.
//
// Needs: go
import { runIn, stockProgramTest } from './stock-program.js';

// The first build downloads go-redis and compiles the standard library, which can take longer than a test may.
await runIn('go', 'go', ['build', '-buildvcs=false', './...']);

stockProgramTest('go', 'go', 'run', './http');
stockProgramTest('go', 'go', 'run', './redis');
