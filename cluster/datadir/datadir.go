package datadir

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/filelock"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// Names in a data folder.
const (
	LockFile    = "LOCK"
	NodeFile    = "node.json"
	RaftFolder  = "raft"
	StoreFolder = "storage"
)

// errNodeFile names the damage and the remedy.
var errNodeFile = corruptError("the file that identifies the node is corrupt; recreate it as described in " +
	"docs/reference/cli.md, or restore the data directory from a copy (in a cluster, start this node with an empty " +
	"data directory instead, and run waxwing cluster replace NODE)")

// corruptError is a raftlog.ErrCorrupt about something other than the log.
type corruptError string

func (e corruptError) Error() string      { return string(e) }
func (corruptError) Is(target error) bool { return target == raftlog.ErrCorrupt }

// nodeInfo is the contents of node.json. Disk tells a folder from another one under the same node id: a node with a new
// folder has lost what it promised, and may not vote in the name of the old one.
type nodeInfo struct {
	Version int      `json:"version"`
	Node    string   `json:"node"`
	Disk    string   `json:"disk"`            // random ID, created with the folder
	Parts   []string `json:"parts,omitempty"` // the parts that were created, and must exist (parts.go)

	Trial bool `json:"added_by_nextformats,omitempty"` // see format.TrialField
}

// Dir is a locked data folder: no other process uses it.
type Dir struct {
	path   string
	lock   *os.File
	offer  *os.File // the file FAILOVER if LockForRecovery has locked it, or nil
	info   nodeInfo
	starts uint64 // how often the node was started on it, this start included
}

// Path is where the folder is.
func (d *Dir) Path() string { return d.path }

// Node is the id of the node that owns the folder.
func (d *Dir) Node() string { return d.info.Node }

// Disk is the random ID of the folder. It is created with the folder and never changes.
func (d *Dir) Disk() string { return d.info.Disk }

// Starts is how often the node was started on the folder, this start included.
func (d *Dir) Starts() uint64 { return d.starts }

// Raft is the folder of the raft log.
func (d *Dir) Raft() string { return filepath.Join(d.path, RaftFolder) }

// Store is the folder of the message store.
func (d *Dir) Store() string { return filepath.Join(d.path, StoreFolder) }

// Lock locks the folder of a node that starts, and creates the folder if it is missing. It checks that the folder is
// whole and belongs to the node, and counts the start. Call it before anything in the folder is touched.
func Lock(path, node string) (*Dir, error) {
	if err := safefile.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	d, err := LockOnly(path)
	if err != nil {
		return nil, err
	}
	if err := d.check(node); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// CheckVersion fails if a newer program has upgraded the folder. Nothing in it may be touched then.
func CheckVersion(path string) error {
	name := filepath.Join(path, NodeFile)
	text, _ := safefile.ReadFile(name) // readNode reports all other faults
	return checkVersion(name, text)
}

// LockOnly locks a folder and checks nothing but its version.
func LockOnly(path string) (*Dir, error) {
	return lock(path, os.O_CREATE|os.O_RDWR, filelock.Exclusive, "another process uses it; stop that one first")
}

// LockStopped locks the folder of a stopped node in order to change it. Call Load before using the other methods.
func LockStopped(path string) (*Dir, error) {
	return lock(path, os.O_RDWR, filelock.Exclusive, "another process uses it; stop that one first")
}

// LockReadOnly locks the folder of a stopped node in order to read it: no node can start on it meanwhile. Nothing is
// written.
func LockReadOnly(path string) (*Dir, error) {
	return lock(path, os.O_RDONLY, filelock.Shared, "a broker uses it; ask that one instead, or stop it first")
}

// lock opens the file LOCK with flag, and locks it. inUse is the message if another process holds the lock.
func lock(path string, flag int, mode filelock.Mode, inUse string) (*Dir, error) {
	if err := CheckVersion(path); err != nil {
		return nil, err
	}

	f, err := safefile.OpenFile(filepath.Join(path, LockFile), flag, 0o600)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%s is not a node's data directory: it has no file %s", path, LockFile)
	}
	if errors.Is(err, os.ErrPermission) {
		return nil, fmt.Errorf("data directory: %w; run this as the broker's user, who must own the whole directory: "+
			"chown -R USER: %s", err, path)
	}
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if err := filelock.Try(f, mode); err != nil {
		return nil, errors.Join(fmt.Errorf("data directory %s: %s: %w", path, inUse, err), f.Close())
	}
	return &Dir{path: path, lock: f}, nil
}

// Load reads node.json, and checks that all parts of the folder are there.
func (d *Dir) Load() (err error) {
	if d.info, err = readNode(filepath.Join(d.path, NodeFile)); err == nil {
		_, err = d.checkParts()
	}
	return err
}

// LoadNode reads node.json, without checking the parts.
func (d *Dir) LoadNode() (err error) {
	d.info, err = readNode(filepath.Join(d.path, NodeFile))
	return err
}

// check makes sure that the folder is complete and belongs to the node, and counts the start. A new folder gets its
// parts first.
func (d *Dir) check(node string) error {
	if err := errors.Join(d.CheckRestored(), d.CheckRemoved(), d.checkOutdated()); err != nil {
		return err
	}

	err := d.checkNode(node)
	if err == nil && len(d.info.Parts) == 0 {
		err = d.makeParts()
	}

	var before uint64
	if err == nil {
		before, err = d.checkParts()
	}
	if err == nil {
		err = d.countStart(before)
	}
	if err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	return nil
}

// checkNode checks that node.json names the node. In a new folder it writes the file.
func (d *Dir) checkNode(node string) (err error) {
	name := filepath.Join(d.path, NodeFile)
	d.info, err = readNode(name)
	switch {
	case errors.Is(err, os.ErrNotExist):
		if there := d.strayParts(); len(there) > 0 {
			return fmt.Errorf("%s: %w: it is missing, and %s is there", name, errNodeFile, strings.Join(there, ", "))
		}
		d.info = newNode(node)
		return writeNode(name, d.info)
	case err != nil:
		return err
	case d.info.Node != node:
		return fmt.Errorf("%s: the directory belongs to node %q, not %q; correct node.id or node.data_dir", name,
			d.info.Node, node)
	}

	return nil
}

// newNode returns node.json for a new folder. It has format version 1, because the node may join a cluster that has not
// been upgraded.
func newNode(node string) nodeInfo { return nodeInfo{Version: 1, Node: node, Disk: rand.Text()} }

// Upgrade raises the version in node.json, so that older programs refuse the folder before they touch it. Call it
// before anything is stored in the formats of v, from one goroutine at a time. A full disk must not stop the node: the
// next call tries again, and until then each file is protected by its own version.
func (d *Dir) Upgrade(v format.ClusterVersion) error {
	version := int(format.DataFolder.At(v))
	if v == format.First || version <= d.info.Version {
		return nil
	}

	next := d.info
	next.Version = version
	switch err := writeNode(filepath.Join(d.path, NodeFile), next); {
	case err == nil:
		d.info.Version = version
	case !durable.IsDiskFull(err):
		return fmt.Errorf("data directory: note format version %d: %w", version, err)
	}
	return nil
}

// CreateRestored completes a folder whose raft log and message store a restore has written.
func (d *Dir) CreateRestored(node string, v format.ClusterVersion) error {
	d.info = newNode(node)
	d.info.Version = int(format.DataFolder.At(v))
	return errors.Join(d.countStart(0), d.addParts(folders...))
}

// readNode reads node.json.
func readNode(name string) (m nodeInfo, err error) {
	text, err := safefile.ReadFile(name)
	if err != nil {
		return m, err
	}
	if err := checkVersion(name, text); err != nil {
		return m, err
	}
	if err := json.Unmarshal(text, &m); err != nil {
		return m, fmt.Errorf("%s: %w: it is not JSON: %w", name, errNodeFile, err)
	}

	switch {
	case m.Version < 1:
		return m, fmt.Errorf("%s: %w: format version %d", name, errNodeFile, m.Version)
	case m.Disk == "":
		return m, fmt.Errorf("%s: %w: it names no disk", name, errNodeFile)
	}
	return m, nil
}

// checkVersion fails if a JSON file is newer than this program. It reads only the version, because all other fields may
// have changed.
func checkVersion(name string, text []byte) error {
	var head struct{ Version int }
	_ = json.Unmarshal(text, &head) // the caller reports damage
	if err := format.DataFolder.Check(head.Version); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// writeNode replaces node.json.
func writeNode(name string, m nodeInfo) error {
	m.Trial = format.DataFolder.HasTrialField(uint8(m.Version))
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}

	temporary, dir := name+".tmp", filepath.Dir(name)
	var steps failpoint.Sequence
	steps.Step("node.write", func() error { return durable.WriteFile(temporary, append(text, '\n')) })
	steps.Step("node.rename", func() error { return safefile.Rename(temporary, name) })
	steps.Step("node.syncdir", func() error { return errors.Join(SyncParent(dir), durable.SyncDir(dir)) })
	return steps.Err
}

// SyncParent makes the name of a folder durable, if this process may open the folder above. If not, whoever created the
// folder for this process is responsible for it.
func SyncParent(dir string) error {
	if err := durable.SyncDir(filepath.Dir(dir)); !errors.Is(err, os.ErrPermission) {
		return err
	}
	return nil
}

// Close unlocks the folder.
func (d *Dir) Close() error {
	if d.offer != nil {
		defer filelock.Close(d.offer) // last, because the node starts then
	}
	return filelock.Close(d.lock)
}
