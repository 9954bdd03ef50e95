package batch_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/waxwing-mq/waxwing/protocol/batch"
)

func TestHeaders(t *testing.T) {
	equal := func(got, want any) {
		t.Helper()
		if d := cmp.Diff(want, got); d != "" {
			t.Error(d)
		}
	}
	one := []byte("1")
	h := append(make(batch.Headers, 0, 8), batch.Headers{{"a", one}, {"b", nil}, {"a", nil}}...)
	equal([]string{h.Get("a"), h.Get("A"), h.Get("b")}, []string{"1", "", ""})
	equal(h.Values("a"), [][]byte{one, nil})
	equal(h.Keys(), []string{"a", "b"})

	set := h
	deleted := h
	added := h
	set.Set("a", "")
	deleted.Del("b")
	added.Add("c", one)
	h.Add("d", nil)
	equal(set, batch.Headers{{"b", nil}, {"a", []byte{}}})
	equal(deleted, batch.Headers{{"a", one}, {"a", nil}})
	equal(added, batch.Headers{{"a", one}, {"b", nil}, {"a", nil}, {"c", one}})
	equal(h, batch.Headers{{"a", one}, {"b", nil}, {"a", nil}, {"d", nil}})
}
