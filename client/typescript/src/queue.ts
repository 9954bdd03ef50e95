/** First in, first out. Array.shift copies a long array at each call. */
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
    if (this.#out.length === 0 && this.#in.length > 0) [this.#in, this.#out] = [this.#out, this.#in.reverse()];
    return this.#out.pop();
  }

  /** Removes the items that fail a test. */
  keep(test: (item: T) => boolean): void {
    this.#out = this.#out.filter(test);
    this.#in = this.#in.filter(test);
  }
}
