package cluster_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
)

// FuzzNodeFile (P-04): a data folder with any node.json is refused, or belongs to the node that the file names.
func FuzzNodeFile(f *testing.F) {
	seeds := []string{`{"version":1,"node":"n1","disk":"D","parts":["raft","storage"]}`, `{"version":1,"node":"n1"}`,
		`{"version":1,"node":"n2","disk":"D"}`, `{"version":200,"node":"n1"}`, `{"version":0}`, `{`, ``, `null`, `[1]`,
		`{"version":1e99}`}
	if len(seeds) != 10 {
		f.Fatalf("%d seeds", len(seeds))
	}

	for _, s := range seeds {
		f.Add([]byte(s))
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "node.json"), b, 0o600); err != nil {
			t.Fatal(err)
		}

		d, err := datadir.Lock(dir, "n1")
		if err == nil {
			d.Close()
			if !bytes.Contains(b, []byte("n1")) && !bytes.Contains(b, []byte(`\u`)) {
				t.Errorf("a folder of %q was taken for node n1's", b)
			}
			return // of a first start that was interrupted; its parts are noted in the file
		}

		if now, _ := os.ReadFile(filepath.Join(dir, "node.json")); !bytes.Equal(now, b) {
			t.Errorf("%q was changed to %q", b, now)
		}
	})
}
