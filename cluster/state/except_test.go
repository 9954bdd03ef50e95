package state_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// A difference that Except misses would be a revocation that is not enforced.
func TestExceptFindsEveryDifferenceOfTwoTrees(t *testing.T) {
	random := rand.New(rand.NewPCG(suite.Seed(t), 0))
	check := func(a, b *btree.Tree[int, int]) {
		var want []int
		for key, value := range btree.Entries(a, 0) {
			if other, ok := btree.Get(b, key); !ok || other != value {
				want = append(want, value)
			}
		}
		if got := slices.Collect(btree.Except(a, b)); !slices.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	}

	var tree btree.Tree[int, int]
	for round := range 200 {
		before := tree
		btree.Freeze(&tree)

		first := random.IntN(2000)
		for i := range random.IntN(100) {
			if round%3 == 0 {
				btree.Delete(&tree, first+i)
			} else {
				btree.Set(&tree, first+i, random.Int())
			}
		}

		check(&tree, &before)
		check(&before, &tree)
	}
}
