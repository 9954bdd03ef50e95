package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Segments that are received from another node are stored in a separate folder until the install or repair is complete.
// While a segment is incomplete, it has the file SOURCE, a copy of the other node's file SEALED. After it was read
// back, SOURCE is renamed to SEALED.
const (
	installDir = "install"
	repairDir  = "repair"
	sourceFile = "SOURCE"

	// SealedFile is the name of the file that describes a segment. It is fetched first.
	SealedFile = summaryFile
	// ListingFile is the file name in a request for the listing of a log. The segment name is then empty.
	ListingFile = "LISTING"
	// SealedBytesMax is the maximum size of SealedFile, enough for about a million partitions.
	SealedBytesMax = 48 << 20

	receiveBytesPerSecond = 256 << 20 // limits disk writes, so that the raft log is not slowed down
	receiveSyncBytes      = 64 << 20  // bytes between two fsyncs
	receiveBurst          = 4 << 20
)

// ErrWrongSegment means that another node has sent a different or damaged segment. Try again, or try another node.
var ErrWrongSegment = errors.New("the received segment is corrupt, or is not the requested one")

// received returns a segment that was received completely, or nil.
func (im *Importer) received(from string, e *ListedSegment) *segment {
	dir := filepath.Join(im.log.options.Dir, from, e.Name())
	summary, err := readSummary(dir, e.ID, im.log.options.Keys)
	if err != nil || !e.is(summary) {
		return nil
	}

	s := newSealed(dir, summary)
	im.log.opens.makeReadable(s, summary)
	return s
}

// withFolders chooses the final folders of received segments, and calls commit. It holds Log.space meanwhile, so that
// no new segment takes one of these names.
func (im *Importer) withFolders(received []*segment, commit func() error) error {
	im.log.space.Lock()
	defer im.log.space.Unlock()
	for _, s := range received {
		s.folder = im.log.freeFolder(s.ID)
	}
	return commit()
}

// DeleteReceived deletes received segments that are not in the listing.
func (im *Importer) DeleteReceived(listing *Listing) error {
	return im.keepReceived(func(id plan.ID) bool { return listing.find(id) != nil })
}

// keepReceived deletes the segments that were received for an install, except those that keep selects.
func (im *Importer) keepReceived(keep func(plan.ID) bool) error {
	dir := filepath.Join(im.log.options.Dir, installDir)
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}

	for _, e := range entries {
		if d, ok := parseFolder(e.Name()); err == nil && (!ok || !keep(d.ID)) {
			err = remove(filepath.Join(dir, e.Name()))
		}
	}
	return err
}

// Receiver receives one sealed segment from another node. After an interruption or a restart, a new Receiver for the
// same segment continues where the last one stopped. Only one goroutine may use it.
type Receiver struct {
	log     *Log
	want    ListedSegment
	dir     string
	summary *Summary // from the other node; nil before Begin
	limit   *rate.Limiter

	file  *os.File // the file that is being written
	name  string
	dirty int64 // bytes written since the last fsync
}

// Receive returns a Receiver for a segment from MissingSegments. The caller must close it.
func (im *Importer) Receive(want ListedSegment) *Receiver { return im.receive(installDir, want) }

func (im *Importer) receive(dir string, want ListedSegment) *Receiver {
	return &Receiver{log: im.log, want: want, dir: filepath.Join(im.log.options.Dir, dir, want.Name()),
		limit: rate.NewLimiter(receiveBytesPerSecond, receiveBurst)}
}

// ErrOtherSource means that a part of the segment was received from a node whose files differ.
var ErrOtherSource = errors.New("a part of the segment was received from another node, whose files differ")

// Begin checks the other node's file SEALED and the free disk space. If a part of the segment was received from a node
// with different files, Begin returns ErrOtherSource, or deletes that part if restart is true. Other errors wrap
// ErrWrongSegment or keyring.ErrNoKey, or come from the disk.
func (r *Receiver) Begin(sealed []byte, restart bool) error {
	summary, err := r.want.parseSummary(sealed, r.log.options.Keys)
	if err != nil {
		return err
	}
	if err := checkOffered(summary); err != nil {
		return fmt.Errorf("receive segment %s: %w", r.want.Name(), err)
	}

	// Replicas store the same batches in different files. So a transfer can continue only if SEALED, which describes the
	// files, is the same as in the earlier attempt.
	had, err := os.ReadFile(filepath.Join(r.dir, sourceFile))
	if err == nil && !bytes.Equal(had, sealed) && !restart {
		return fmt.Errorf("receive segment %s: %w", r.want.Name(), ErrOtherSource)
	}

	if err != nil || !bytes.Equal(had, sealed) {
		if err := r.resetFolder(); err != nil {
			return fmt.Errorf("receive segment %s: %w", r.want.Name(), err)
		}
	}

	missing := summary.diskBytes()
	for _, f := range summary.Files {
		missing -= r.receivedBytes(f)
	}

	if err := RoomFor(r.log.options.Dir, uint64(missing)+r.log.Importer.receiveSpare()); err != nil {
		return fmt.Errorf("receive segment %s: %w", r.want.Name(), err)
	}

	// SOURCE is durable before any data arrives, so that a restart can tell where the partial files came from.
	r.summary = summary
	return failpoint.Step("install.begin", func() error {
		return errors.Join(durable.WriteFile(filepath.Join(r.dir, sourceFile), sealed), durable.SyncDir(r.dir),
			durable.SyncDir(filepath.Dir(r.dir)), durable.SyncDir(r.log.options.Dir))
	})
}

// receiveSpare returns the space that must stay free after a segment was received. It is less than the guard, because a
// node must be able to catch up with a disk that is as full as those of the other nodes.
func (im *Importer) receiveSpare() uint64 {
	return uint64(LogFileBytes(im.log.options.SegmentBytes)) + guardSpare
}

// parseSummary reads another node's file SEALED, which must describe this segment.
func (s *ListedSegment) parseSummary(text []byte, keys *keyring.Ring) (*Summary, error) {
	summary, err := openSummary(text, keys)
	switch {
	case errors.Is(err, keyring.ErrNoKey):
		return nil, fmt.Errorf("receive segment %s: %w", s.ID, err)
	case err != nil:
		return nil, fmt.Errorf("receive segment %s: %w: %w", s.ID, ErrWrongSegment, err)
	case !s.is(summary):
		return nil, fmt.Errorf("receive segment %s: %w: it holds %+v", s.ID, ErrWrongSegment, summary.Contents)
	}
	return summary, nil
}

// checkOffered checks the names and sizes of the files, which the other node has chosen.
func checkOffered(summary *Summary) error {
	seen := map[string]bool{}
	for _, f := range summary.Files {
		validName := isSealedFile(f.Name) && filepath.Base(f.Name) == f.Name && !seen[f.Name]
		validSize := f.Size >= 0 && f.Size <= segmentBytesMax+overshootBytes
		if !validName || !validSize {
			return fmt.Errorf("%w: a file %q of %d bytes", ErrWrongSegment, f.Name, f.Size)
		}
		seen[f.Name] = true
	}
	return nil
}

// resetFolder replaces the segment's folder by one without received files.
func (r *Receiver) resetFolder() error {
	if err := os.RemoveAll(r.dir); err != nil {
		return err
	}
	if err := os.MkdirAll(r.dir, 0o700); err != nil {
		return err
	}
	return makeDiscard(r.dir)
}

// receivedBytes returns how much of a file was received.
func (r *Receiver) receivedBytes(f File) int64 {
	info, err := os.Stat(filepath.Join(r.dir, f.Name))
	if err != nil {
		return 0
	}
	return min(info.Size(), f.Size)
}

// Next returns the next file to fetch, the offset to continue at, and the size of the file. ok is false if all files
// are complete.
func (r *Receiver) Next() (name string, offset, size int64, ok bool) {
	for _, f := range r.summary.Files {
		have := r.receivedBytes(f)

		// An empty file is complete only once it exists.
		if _, err := os.Stat(filepath.Join(r.dir, f.Name)); have < f.Size || err != nil {
			return f.Name, have, f.Size, true
		}
	}
	return "", 0, 0, false
}

// Write writes bytes to the file and at the offset from Next. It limits its rate, so that the disk is not overloaded.
func (r *Receiver) Write(ctx context.Context, name string, offset int64, b []byte) error {
	// WaitN refuses more than the limiter's burst.
	if err := r.limit.WaitN(ctx, min(len(b), receiveBurst)); err != nil {
		return err
	}

	err := failpoint.Step("install.write", func() error {
		if err := r.switchTo(name); err != nil {
			return err
		}
		_, err := r.file.WriteAt(b, offset)
		return err
	})
	if err != nil {
		return fmt.Errorf("receive segment %s: %w", r.want.Name(), err)
	}

	r.log.metrics.received.Add(float64(len(b)))
	r.dirty += int64(len(b))
	if r.dirty >= receiveSyncBytes {
		r.dirty = 0
		return r.file.Sync()
	}
	return nil
}

// switchTo opens a file for writing, and fsyncs and closes the previous one.
func (r *Receiver) switchTo(name string) (err error) {
	if r.file != nil && r.name == name {
		return nil
	}
	if err := r.endFile(); err != nil {
		return err
	}

	r.file, err = os.OpenFile(filepath.Join(r.dir, name), os.O_CREATE|os.O_WRONLY, 0o600)
	r.name = name
	return err
}

func (r *Receiver) endFile() error {
	if r.file == nil {
		return nil
	}

	f := r.file
	r.file, r.dirty = nil, 0
	return errors.Join(f.Sync(), f.Close())
}

// Close closes the Receiver. The received files stay, so that another Receiver can continue.
func (r *Receiver) Close() error { return r.endFile() }

// Finish makes the segment durable, verifies it by reading it back from disk, and then marks it as sealed. If it is
// damaged, Finish deletes it, and the error wraps ErrWrongSegment.
func (r *Receiver) Finish(ctx context.Context) error {
	err := failpoint.Step("install.sync", r.sync)
	if err == nil {
		err = r.log.verifyFolder(ctx, newSealed(r.dir, r.summary),
			func(n int) error { return r.limit.WaitN(ctx, min(n, receiveBurst)) }, nil)
	}
	if err == nil {
		err = failpoint.Step("install.seal", r.seal)
	}

	// An interrupted check says nothing about the files, so they stay for the next attempt.
	if err == nil || ctx.Err() != nil {
		return err
	}

	if errors.Is(err, ErrCorrupt) {
		err = fmt.Errorf("%w: %w", ErrWrongSegment, err)
	}
	return fmt.Errorf("receive segment %s: %w", r.want.Name(), errors.Join(err, os.RemoveAll(r.dir)))
}

func (r *Receiver) sync() error {
	if err := r.endFile(); err != nil {
		return err
	}
	for _, f := range r.summary.Files {
		if err := syncAndForget(filepath.Join(r.dir, f.Name)); err != nil {
			return err
		}
	}
	return durable.SyncDir(r.dir)
}

// seal renames SOURCE to SEALED. It has the same content and is durable.
func (r *Receiver) seal() error {
	if err := os.Rename(filepath.Join(r.dir, sourceFile), filepath.Join(r.dir, summaryFile)); err != nil {
		return err
	}
	return errors.Join(durable.SyncDir(r.dir), durable.SyncDir(filepath.Dir(r.dir)))
}

// ErrKnownCorrupt means that a segment is known to be damaged, and that this was reported.
var ErrKnownCorrupt = fmt.Errorf("%w: the corruption was found earlier", ErrCorrupt)

// ErrNoFile means that a segment has no such file.
var ErrNoFile = errors.New("the segment has no such file")

// ReadFile reads a part of a file of a sealed segment, for another node: up to len(b) bytes from offset on. It also
// returns the size of the file. A pinned segment can be read even after it has left the log. Errors wrap
// ErrNoSegment, ErrNoFile or ErrCorrupt.
func (ex *Exporter) ReadFile(segment, name string, offset int64, b []byte) (n int, size int64, err error) {
	s := ex.forCopy(segment)
	if s == nil {
		return 0, 0, fmt.Errorf("segment %s: %w", segment, ErrNoSegment)
	}
	if f := ex.log.Scrubber.finding(s); f.damage != "" {
		return 0, 0, fmt.Errorf("segment %s: %w: %s", segment, ErrKnownCorrupt, f.damage)
	}

	// The name comes from another node, so serve only SEALED and the files that it lists.
	known := slices.ContainsFunc(s.summary.Load().Files, func(f File) bool { return f.Name == name })
	if !known && name != summaryFile || offset < 0 {
		return 0, 0, fmt.Errorf("segment %s, file %q at %d: %w", segment, name, offset, ErrNoFile)
	}

	f, err := os.Open(filepath.Join(s.dir, name))
	if err != nil {
		// A missing file is no damage if the segment was deleted meanwhile.
		if !ex.log.set.has(s) {
			return 0, 0, fmt.Errorf("segment %s: %w", segment, ErrNoSegment)
		}
		return 0, 0, asDamage(err)
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return 0, 0, asDamage(err)
	}

	n, err = f.ReadAt(b, offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, 0, fmt.Errorf("segment %s, file %s: %w", segment, name, asDamage(err))
	}
	return n, info.Size(), nil
}

// checkedNow records that a segment was just verified.
func (sc *Scrubber) checkedNow(s *segment) {
	sc.note(s, func(f *finding) { *f = finding{checked: time.Now()} })
}
