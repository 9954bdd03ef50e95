package client

import "iter"

// Collect returns all items of a list, such as Topics.List, or those before its error. The result is never nil.
func Collect[T any](list iter.Seq2[T, error]) ([]T, error) {
	items := []T{}
	for item, err := range list {
		if err != nil {
			return items, err
		}
		items = append(items, item)
	}
	return items, nil
}

// pages iterates over a list that is loaded a page at a time. load gets the zero cursor first, and advances it.
func pages[T, Cursor any](load func(from *Cursor) (items []T, more bool, err error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var from Cursor
		for {
			items, more, err := load(&from)
			if err != nil {
				var none T
				yield(none, err)
				return
			}

			for _, item := range items {
				if !yield(item, nil) {
					return
				}
			}

			if !more {
				return
			}
		}
	}
}
