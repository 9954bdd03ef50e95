package clientconfig_test

import (
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/client/clientconfig"
)

func TestSplitServers(t *testing.T) {
	got := clientconfig.SplitServers("a:1, b:2 ,c,[::1],::1,[::1]:3")
	if !slices.Equal(got, []string{"a:1", "b:2", "c:7420", "[::1]:7420", "[::1]:7420", "[::1]:3"}) {
		t.Errorf("%q", got)
	}
}
