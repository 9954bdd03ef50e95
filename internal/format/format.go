package format

import (
	"errors"
	"fmt"
	"slices"
)

// ClusterVersion stands for one version of each format.
type ClusterVersion uint8

// This program reads the data of all cluster versions from First to Latest. It serves clients only from FirstServed on,
// and raises an older cluster to that version when it starts.
const (
	First       ClusterVersion = 1
	FirstServed ClusterVersion = 2
	Latest      ClusterVersion = released + trial

	released = 4 // the highest cluster version of an ordinary build
)

// Format is one encoding. Its versions count from 1.
type Format struct {
	Name     string
	raisedAt []ClusterVersion
}

// The formats, each with the cluster versions that have raised it.
var (
	Wire          = define("client protocol")
	PeerLink      = define("peer protocol")
	Command       = define("command", 2, 3, 4) // raft entries, their commands and the results
	Checkpoint    = define("checkpoint", 2, 3, 4)
	Batch         = define("stored batch")
	Segment       = define("segment") // SEALED, and the keys and values that it describes
	Manifest      = define("manifest")
	Backup        = define("backup")
	DataFolder    = define("data folder", 2, 3, 4) // node.json, the files of the raft log, and the other small files
	Configuration = define("configuration")
	Archive       = define("archive")   // its objects and their names, and encrypted backups
	AuditLog      = define("audit log") // the signed log of changes
	Token         = define("token")     // for enrolment, and the cursors, leases and page tokens of HTTPS
	Tier          = define("tier")      // the objects with offloaded records, and their names

	// All lists them in the order of the table in docs/internals/formats.md.
	All = []Format{Wire, PeerLink, Command, Checkpoint, Batch, Segment, Manifest, Backup, DataFolder, Configuration,
		Archive, AuditLog, Token, Tier}
)

func define(name string, raisedAt ...ClusterVersion) Format {
	if Trial {
		raisedAt = append(raisedAt, Latest)
	}
	return Format{name, raisedAt}
}

// ErrNewer is wrapped by every error about data that this program is too old for. Such data is not damaged: nobody may
// repair, replace or delete it.
var ErrNewer = errors.New("a newer waxwing wrote it; upgrade this program")

// ErrPrerelease is wrapped by every error about intact data in a layout that only development builds have written.
var ErrPrerelease = errors.New("a build before 0.1.0 wrote it in another layout; it is intact, and was not changed; " +
	"to move its records, follow docs/runbooks/prerelease-data.md")

// IsIncompatible reports whether an error is about intact data of another release, which nobody may repair or delete.
func IsIncompatible(err error) bool { return errors.Is(err, ErrNewer) || errors.Is(err, ErrPrerelease) }

// Check returns an error that wraps ErrNewer if this program cannot work in v.
func (v ClusterVersion) Check() error {
	if v > Latest {
		return fmt.Errorf("cluster version %d, this program knows %d: %w", v, Latest, ErrNewer)
	}
	return nil
}

// FinalizeCommand returns the CLI command that raises a cluster to v, for errors and warnings.
func (v ClusterVersion) FinalizeCommand() string {
	return fmt.Sprintf("waxwing cluster finalize-upgrade %d", v)
}

// At returns the version of the format that nodes write at the cluster version v.
func (f Format) At(v ClusterVersion) uint8 {
	version := uint8(1)
	for _, at := range f.raisedAt {
		if at <= v {
			version++
		}
	}
	return version
}

// Newest is the highest version that this program reads. It reads all lower ones, too.
func (f Format) Newest() uint8 { return uint8(1 + len(f.raisedAt)) }

// Check returns an error that wraps ErrNewer if version is above Newest. Verify the checksum first, if there is one.
func (f Format) Check(version int) error {
	if version > int(f.Newest()) {
		return fmt.Errorf("%s format version %d, this program knows %d: %w", f.Name, version, f.Newest(), ErrNewer)
	}
	return nil
}

// AppendHeader begins an encoding with its version byte. Version 0 stands for 1.
func (f Format) AppendHeader(dst []byte, version uint8) []byte {
	return f.AppendTrialField(append(dst, max(version, 1)), version)
}

// CutHeader returns what follows the header. An error wraps ErrNewer, or the caller's sentinel errCorrupt.
func (f Format) CutHeader(b []byte, errCorrupt error) ([]byte, error) {
	if len(b) == 0 || b[0] == 0 {
		return nil, fmt.Errorf("%w: no %s format version", errCorrupt, f.Name)
	}
	if err := f.Check(int(b[0])); err != nil {
		return nil, err
	}
	return f.CutTrialField(b[1:], b[0], errCorrupt)
}

// Offer lists the versions of a protocol that this program speaks, the best first.
func (f Format) Offer() (versions []uint64) {
	for v := f.Newest(); v > 0; v-- {
		versions = append(versions, uint64(v))
	}
	return versions
}

// Choose returns the highest version of a protocol that both ends speak, or 0.
func (f Format) Choose(offered ...uint64) uint64 {
	for _, v := range f.Offer() {
		if slices.Contains(offered, v) {
			return v
		}
	}
	return 0
}

// BatchFor returns the newest version of stored batches that a client with this protocol version reads.
func BatchFor(wire uint64) uint8 {
	v := Latest
	for v > First && uint64(Wire.At(v)) > wire {
		v--
	}
	return Batch.At(v)
}
