package tier_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/storage"
)

func FuzzTable(f *testing.F) {
	seed := tier.SomeTable()
	if again, err := tier.RecodeTable(seed); err != nil || len(again) != len(seed) {
		f.Fatalf("the seed became %x: %v", again, err)
	}

	f.Add(seed)
	f.Add(seed[:len(seed)-1])
	f.Add(append([]byte{200}, seed[1:]...))
	f.Fuzz(func(t *testing.T, b []byte) {
		once, err := tier.RecodeTable(b)
		if errors.Is(err, storage.ErrCorrupt) || errors.Is(err, format.ErrNewer) {
			return
		}
		if twice, again := tier.RecodeTable(once); err != nil || again != nil || !bytes.Equal(once, twice) {
			t.Errorf("%x became %x and then %x: %v, %v", b, once, twice, err, again)
		}
	})
}

// A sweep deletes by names that it makes from parsed ones, so each object must have only one.
func TestOnlyOneNameMeansAnObject(t *testing.T) {
	object := tierstate.TierObject{Cluster: "C", At: 0xab, Writer: 0xcd, Random: 1 << 31}
	const name = "tier/C/0000000000000007/00000000000000ab-80000000.w000000cd"
	if id, got, ok := tier.ParseName(name); !ok || id != 7 || got != object {
		t.Errorf("got %d, %+v, %v", id, got, ok)
	}

	for _, other := range []string{name[5:], name + "0", name + ".bak", "tier/C/7/ab-80000000.w000000cd",
		"tier/C/0000000000000007/00000000000000AB-80000000.w000000cd", tier.MarkerName("C"),
		name[:len(name)-2] + "00", ""} {
		if _, _, ok := tier.ParseName(other); ok {
			t.Errorf("%q counts as an object", other)
		}
	}
}
