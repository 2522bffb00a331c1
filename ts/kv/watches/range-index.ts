// Finds the ranges that contain a key. This is an interval tree (Cormen et al., §14.3), balanced as a treap (Seidel and
// Aragon 1996).

/** A key range. Keys are Latin-1 strings, which sort in the same order as their bytes. */
export interface Ranged {
  /** Inclusive. */
  readonly first: string;
  /** Exclusive. */
  readonly end: string;
  /** Unique within the index. */
  readonly id: number;
}

/** The `end` of a range without an upper bound. It sorts after every Latin-1 string. */
export const BEHIND_ALL = '\u0100';

interface Branch<T> {
  readonly item: T;
  readonly rank: number;
  left: Tree<T>;
  right: Tree<T>;
  /** The highest `end` in this subtree. */
  reach: string;
}

type Tree<T> = Branch<T> | null;

/** An index of n ranges. `add` and `delete` take O(log n), and `findContaining` takes O(log n) per range found. */
export class RangeIndex<T extends Ranged> {
  #root: Tree<T> = null;

  add(item: T): void {
    const [before, behind] = part(this.#root, item);
    const leaf = { item, rank: scattered(item.id), left: null, right: null, reach: item.end };
    this.#root = join(join(before, leaf), behind);
  }

  delete(item: T): void {
    this.#root = without(this.#root, item);
  }

  /** Appends the ranges that contain `key` to `found`. */
  find(key: string, found: T[]): void {
    collect(this.#root, key, found);
  }
}

function collect<T extends Ranged>(tree: Tree<T>, key: string, found: T[]): void {
  for (let at = tree; at !== null && key < at.reach; at = at.right) {
    collect(at.left, key, found);
    if (key < at.item.first) return;
    if (key < at.item.end) found.push(at.item);
  }
}

function isBefore(a: Ranged, b: Ranged): boolean {
  return a.first === b.first ? a.id < b.id : a.first < b.first;
}

/** Splits a tree into the items that sort before `item`, and the remainder. */
function part<T extends Ranged>(tree: Tree<T>, item: T): [Tree<T>, Tree<T>] {
  if (tree === null) return [null, null];
  const goesLeft = isBefore(tree.item, item);
  const [before, behind] = part(goesLeft ? tree.right : tree.left, item);
  return goesLeft ? [linked(tree, tree.left, before), behind] : [before, linked(tree, behind, tree.right)];
}

/** Joins two trees. All items of `a` must sort before all items of `b`. */
function join<T extends Ranged>(a: Tree<T>, b: Tree<T>): Tree<T> {
  if (a === null || b === null) return a ?? b;
  return a.rank > b.rank ? linked(a, a.left, join(a.right, b)) : linked(b, join(a, b.left), b.right);
}

function without<T extends Ranged>(tree: Tree<T>, item: T): Tree<T> {
  if (tree === null) return null;
  const { left, right } = tree;
  if (tree.item === item) return join(left, right);
  return isBefore(item, tree.item)
    ? linked(tree, without(left, item), right)
    : linked(tree, left, without(right, item));
}

function linked<T extends Ranged>(branch: Branch<T>, left: Tree<T>, right: Tree<T>): Branch<T> {
  branch.left = left;
  branch.right = right;
  branch.reach = branch.item.end;
  if (left !== null && left.reach > branch.reach) branch.reach = left.reach;
  if (right !== null && right.reach > branch.reach) branch.reach = right.reach;
  return branch;
}

/** Hashes an id into a treap priority, so that consecutive ids get unrelated priorities. */
function scattered(id: number): number {
  const mixed = Math.imul(id, 0x9e37_79b1);
  return Math.imul(mixed ^ (mixed >>> 15), 0x2c1b_3c6d) >>> 2;
}
