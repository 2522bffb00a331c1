// Runs the programs in examples/python against a real node.
//
// Needs: eraft-python
import { stockProgramTest } from './stock-program.js';

stockProgramTest('python', 'eraft-python', 'over_http.py');
stockProgramTest('python', 'eraft-python', 'over_redis.py');
