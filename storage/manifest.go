package storage

import (
	"errors"
	"math"
	"os"
	"path/filepath"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// The file MANIFEST lists the folders of the sealed segments. It is replaced by rename:
//
//	+---------+------------------------------------------------------------+----------+
//	| version | msgpack array: the last segment of the last install; first,| CRC-32C  |
//	| 0x01    | last, generation and copy of each folder, packed (bin)     | 4 B, BE  |
//	+---------+------------------------------------------------------------+----------+

// ManifestFile is the name of the MANIFEST in the log's folder.
const ManifestFile = "MANIFEST"

var (
	errManifest    = errors.New("the file MANIFEST is corrupt")
	manifestFormat = checksummed{format.Manifest, errManifest}
)

type manifest struct {
	installed uint64 // the number of the last segment of the last install, or 0
	folders   []folder

	version format.ClusterVersion // decides the format when writing: the highest version among the segments
}

func (m *manifest) fields(f *codec.Fields) {
	f.Exact(func(f *codec.Fields) {
		f.Uints(&m.installed)
		codec.Packed(f, &m.folders, math.MaxInt, func(d *folder, f *codec.Fields) {
			f.Uints(&d.First, &d.Last, &d.Generation, &d.copy)
		})
	})
}

// readManifest reads the MANIFEST of a log. After an error the result is empty.
func readManifest(root string) (m manifest, err error) {
	text, err := os.ReadFile(filepath.Join(root, ManifestFile))
	if err == nil {
		err = manifestFormat.parse(text, m.fields)
	}
	if err != nil {
		return manifest{}, err
	}
	return m, nil
}

// write replaces the MANIFEST of a log atomically.
func (m *manifest) write(root string) error {
	name := filepath.Join(root, ManifestFile)
	text := manifestFormat.append(nil, m.version, m.fields)
	var steps failpoint.Sequence
	steps.Step("manifest.write", func() error { return durable.WriteFile(name+temporarySuffix, text) })
	steps.Step("manifest.rename", func() error { return os.Rename(name+temporarySuffix, name) })
	steps.Step("manifest.syncdir", func() error { return durable.SyncDir(root) })
	return steps.Err
}
