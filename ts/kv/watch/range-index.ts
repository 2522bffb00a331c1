// Finds the ranges that contain a key. This is an interval tree (Cormen et al., §14.3), balanced as a treap (Seidel and
// Aragon 1996).

/** A key range. Keys are Latin-1 strings, which sort in the same order as their bytes. */
export interface Interval {
  /** Inclusive. */
  readonly first: string;
  /** Exclusive. */
  readonly end: string;
  /** Unique within the index. */
  readonly id: number;
}

/** The `end` of a range without an upper bound. It sorts after every Latin-1 string. */
export const UNBOUNDED_END = '\u0100';

interface TreeNode<T> {
  readonly item: T;
  /** The treap's heap order: no node has a higher priority than its parent. */
  readonly priority: number;
  left: Tree<T>;
  right: Tree<T>;
  /** The highest `end` in this subtree. */
  maxEnd: string;
}

type Tree<T> = TreeNode<T> | null;

/** An index of n ranges. `add` and `delete` take O(log n), and `findContaining` takes O(log n) per range found. */
export class RangeIndex<T extends Interval> {
  #root: Tree<T> = null;

  add(item: T): void {
    const [before, after] = split(this.#root, item);
    const leaf = { item, priority: hashPriority(item.id), left: null, right: null, maxEnd: item.end };
    this.#root = join(join(before, leaf), after);
  }

  delete(item: T): void {
    this.#root = remove(this.#root, item);
  }

  /** Appends the ranges that contain `key` to `found`. */
  findContaining(key: string, found: T[]): void {
    collectContaining(this.#root, key, found);
  }
}

function collectContaining<T extends Interval>(tree: Tree<T>, key: string, found: T[]): void {
  for (let current = tree; current !== null && key < current.maxEnd; current = current.right) {
    collectContaining(current.left, key, found);
    if (key < current.item.first) return;
    if (key < current.item.end) found.push(current.item);
  }
}

function isBefore(a: Interval, b: Interval): boolean {
  return a.first === b.first ? a.id < b.id : a.first < b.first;
}

/** Splits a tree into the items that sort before `item`, and the remainder. */
function split<T extends Interval>(tree: Tree<T>, item: T): [Tree<T>, Tree<T>] {
  if (tree === null) return [null, null];
  const isRootBefore = isBefore(tree.item, item);
  const [before, after] = split(isRootBefore ? tree.right : tree.left, item);
  return isRootBefore
    ? [withChildren(tree, tree.left, before), after]
    : [before, withChildren(tree, after, tree.right)];
}

/** Joins two trees. All items of `a` must sort before all items of `b`. */
function join<T extends Interval>(a: Tree<T>, b: Tree<T>): Tree<T> {
  if (a === null || b === null) return a ?? b;
  return a.priority > b.priority
    ? withChildren(a, a.left, join(a.right, b))
    : withChildren(b, join(a, b.left), b.right);
}

function remove<T extends Interval>(tree: Tree<T>, item: T): Tree<T> {
  if (tree === null) return null;
  const { left, right } = tree;
  if (tree.item === item) return join(left, right);
  return isBefore(item, tree.item)
    ? withChildren(tree, remove(left, item), right)
    : withChildren(tree, left, remove(right, item));
}

/** Sets the children of `treeNode` in place, updates its `maxEnd`, and returns it. */
function withChildren<T extends Interval>(treeNode: TreeNode<T>, left: Tree<T>, right: Tree<T>): TreeNode<T> {
  treeNode.left = left;
  treeNode.right = right;
  treeNode.maxEnd = treeNode.item.end;
  if (left !== null && left.maxEnd > treeNode.maxEnd) treeNode.maxEnd = left.maxEnd;
  if (right !== null && right.maxEnd > treeNode.maxEnd) treeNode.maxEnd = right.maxEnd;
  return treeNode;
}

/**
 * Hashes an id into a 30-bit treap priority, so that consecutive ids get unrelated priorities. The multipliers are
 * arbitrary odd constants that mix the bits.
 */
function hashPriority(id: number): number {
  const mixed = Math.imul(id, 0x9e37_79b1);
  return Math.imul(mixed ^ (mixed >>> 15), 0x2c1b_3c6d) >>> 2;
}
