import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RequestTags } from '../../../ts/multiraft/request-tags.js';

test('when tags wrap around, they skip zero and those of pending requests', () => {
  const tags = new RequestTags(/* tagMax */ 3);
  const slowRequest = () => undefined;
  const slowTag = tags.register(slowRequest);
  const laterTags = Array.from({ length: 4 }, () => {
    const tag = tags.register(() => undefined);
    tags.release(tag);
    return tag;
  });
  assert.deepEqual([slowTag, ...laterTags], [1, 2, 3, 2, 3]);
  assert.equal(tags.release(slowTag), slowRequest);
});
