// Finds the ranges that contain a key. This is an interval tree (Cormen et al., §14.3), balanced as an AVL tree.
// Clients choose the ranges, so the height must be logarithmic for every input, not only on average.
import { isBeforeEnd, type KeyRange, laterEnd } from '../../base/key-range.js';

export interface IndexedRange extends KeyRange<string> {
  /** Unique within the index. */
  readonly id: number;
}

interface TreeNode<T> {
  readonly item: T;
  /** The heights of a node's two subtrees differ by at most one. */
  height: number;
  left: Tree<T>;
  right: Tree<T>;
  /** The highest `end` in this subtree. */
  maxEnd: string;
}

type Tree<T> = TreeNode<T> | null;

/** An index of n ranges. `add` and `delete` take O(log n), and `findContaining` takes O(log n) per range found. */
export class RangeIndex<T extends IndexedRange> {
  #root: Tree<T> = null;

  add(item: T): void {
    this.#root = insert(this.#root, item);
  }

  delete(item: T): void {
    this.#root = remove(this.#root, item);
  }

  /** Appends the ranges that contain `key` to `found`. */
  findContaining(key: string, found: T[]): void {
    collectContaining(this.#root, key, found);
  }
}

function collectContaining<T extends IndexedRange>(tree: Tree<T>, key: string, found: T[]): void {
  for (let current = tree; current !== null && isBeforeEnd(key, current.maxEnd); current = current.right) {
    collectContaining(current.left, key, found);
    if (key < current.item.first) return;
    if (isBeforeEnd(key, current.item.end)) found.push(current.item);
  }
}

function isBefore(a: IndexedRange, b: IndexedRange): boolean {
  return a.first === b.first ? a.id < b.id : a.first < b.first;
}

function insert<T extends IndexedRange>(tree: Tree<T>, item: T): TreeNode<T> {
  if (tree === null) return { item, height: 1, left: null, right: null, maxEnd: item.end };
  return isBefore(item, tree.item)
    ? balance(tree, insert(tree.left, item), tree.right)
    : balance(tree, tree.left, insert(tree.right, item));
}

function remove<T extends IndexedRange>(tree: Tree<T>, item: T): Tree<T> {
  if (tree === null) return null;
  const { left, right } = tree;
  if (tree.item !== item)
    return isBefore(item, tree.item)
      ? balance(tree, remove(left, item), right)
      : balance(tree, left, remove(right, item));
  if (left === null || right === null) return left ?? right;
  let successor = right;
  while (successor.left !== null) successor = successor.left;
  return balance(successor, left, remove(right, successor.item));
}

function heightOf(tree: Tree<IndexedRange>): number {
  return tree?.height ?? 0;
}

/** Joins `root` and two subtrees whose heights differ by at most two. Returns the new root, after any rotation. */
function balance<T extends IndexedRange>(root: TreeNode<T>, left: Tree<T>, right: Tree<T>): TreeNode<T> {
  if (left !== null && left.height > heightOf(right) + 1) {
    const { left: outer, right: inner } = left;
    if (inner === null || inner.height <= heightOf(outer))
      return withChildren(left, outer, withChildren(root, inner, right));
    return withChildren(inner, withChildren(left, outer, inner.left), withChildren(root, inner.right, right));
  }
  if (right !== null && right.height > heightOf(left) + 1) {
    const { left: inner, right: outer } = right;
    if (inner === null || inner.height <= heightOf(outer))
      return withChildren(right, withChildren(root, left, inner), outer);
    return withChildren(inner, withChildren(root, left, inner.left), withChildren(right, inner.right, outer));
  }
  return withChildren(root, left, right);
}

/** Sets the children of `treeNode` in place, updates its `height` and `maxEnd`, and returns it. */
function withChildren<T extends IndexedRange>(treeNode: TreeNode<T>, left: Tree<T>, right: Tree<T>): TreeNode<T> {
  treeNode.left = left;
  treeNode.right = right;
  treeNode.height = 1 + Math.max(heightOf(left), heightOf(right));
  treeNode.maxEnd = treeNode.item.end;
  if (left !== null) treeNode.maxEnd = laterEnd(treeNode.maxEnd, left.maxEnd);
  if (right !== null) treeNode.maxEnd = laterEnd(treeNode.maxEnd, right.maxEnd);
  return treeNode;
}
