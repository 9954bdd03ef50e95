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
