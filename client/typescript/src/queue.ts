/** A first-in, first-out queue of two stacks. A plain array would be slow: Array.shift copies a long array. */
export class Queue<T> {
  #in: T[] = [];
  #out: T[] = []; // the oldest item last

  get length(): number {
    return this.#in.length + this.#out.length;
  }

  push(item: T): void {
    this.#in.push(item);
  }

  unshift(item: T): void {
    this.#out.push(item);
  }

  shift(): T | undefined {
    if (this.#out.length === 0 && this.#in.length > 0) {
      const empty = this.#out;
      this.#out = this.#in.reverse();
      this.#in = empty;
    }
    return this.#out.pop();
  }

  /** Removes the items that fail a test. */
  keep(test: (item: T) => boolean): void {
    this.#out = this.#out.filter(test);
    this.#in = this.#in.filter(test);
  }
}
