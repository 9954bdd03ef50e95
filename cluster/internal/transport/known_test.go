package transport_test

import (
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
)

// TestRetiredDisksSurviveAKill opens the store again without the save of a clean stop.
func TestRetiredDisksSurviveAKill(t *testing.T) {
	store := raft.NewInmemStore()
	if err := store.Set([]byte(transport.PromisesKey), []byte("{}")); err != nil {
		t.Fatal(err)
	}

	before, err := transport.OpenPromises(store)
	if err != nil {
		t.Fatal(err)
	}

	before.Remember(transport.Known{Applied: 7, Cluster: "c1", Retired: []string{"n1/old"}})
	after, err := transport.OpenPromises(store)
	if err != nil {
		t.Fatal(err)
	}
	if k := after.Known(); k.Cluster != "c1" || !slices.Contains(k.Retired, "n1/old") {
		t.Errorf("after the kill the node knows %+v, want cluster c1 and the disk n1/old", k)
	}
}
