package audit

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/durable"
)

// tailBytes is more than the longest line.
const tailBytes = 1 << 20

// chain writes the log of changes.
type chain struct {
	log    *Log
	dir    string
	source *identity.Source // nil = lines are not signed

	opened  bool
	end     chainEnd
	found   *foundHead
	expired time.Time
	waiting [][]byte // taken from the queue, and not on the disk yet
	stale   bool     // the head is behind
}

// chainEnd is what the next line follows.
type chainEnd struct {
	seq    uint64
	hash   string
	file   string
	signer *identity.Signer // nil = this process has signed nothing yet
}

// RunChanges writes the log of changes into dir until ctx ends, and then the rest of the queue. After an error it tries
// again every second. Only the process that holds the data folder may run it. A command that works on a stopped node
// has no source; the node's next start signs for its lines.
func (l *Log) RunChanges(ctx context.Context, dir string, source *identity.Source) error {
	c := &chain{log: l, dir: dir, source: source}
	ticker := time.NewTicker(period)
	defer ticker.Stop()

	for failed := false; ctx.Err() == nil; {
		err := c.flush()
		filled := l.changes.filled
		if failed != (err != nil) {
			failed = !failed
			l.options.Logger.Error("audit log", "changes_wait", failed, "folder", dir, "error", err)
		}
		if failed {
			filled = nil
		}

		select {
		case <-filled:
		case <-ticker.C:
		case <-ctx.Done():
		}
	}

	if len(c.waiting) > 0 { // a flush takes nothing from the queue while these wait
		_ = c.flush()
	}
	return c.flush()
}

// flush makes the queued lines durable, and then the head.
func (c *chain) flush() error {
	if !c.opened {
		if err := c.open(); err != nil {
			return err
		}
	}

	if len(c.waiting) == 0 {
		var lost int
		if c.waiting, lost = c.log.changes.take(); lost > 0 {
			c.waiting = append(c.waiting, c.log.line(eventLost, "count", lost))
		}
	}

	var signer *identity.Signer
	if c.source != nil {
		signer = c.source.Signer()
	}
	if err := c.append(signer); err != nil || !c.stale {
		return err
	}
	return c.writeHead()
}

// open finds the end of the chain. It repairs nothing but a torn last line: what somebody did to the files while the
// node was stopped must remain for Verify to find.
func (c *chain) open() error {
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}

	names, err := dayFiles(c.dir)
	var last []byte
	for i := len(names) - 1; i >= 0 && last == nil && err == nil; i-- {
		c.end.file = names[i]
		last, err = lastLine(filepath.Join(c.dir, names[i]))
	}

	if err != nil {
		return err
	}

	head, signer, err := readHead(c.dir)
	if err != nil && err != errBadHead && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if signer != nil && c.source != nil {
		c.expired, c.found = head.Chain.Expired, &foundHead{head.Chain.Seq, head.Chain.Prev, signer.Key(),
			c.source.SignerTrust().Check(signer, c.log.options.Node, head.Time) == nil}
	}

	var e entry
	if last != nil {
		_ = json.Unmarshal(last, &e) // a damaged line has no number, and Verify reports it
		c.end.hash = hashOf(last)
	}

	c.end.seq = max(e.Chain.Seq, head.Chain.Seq)
	c.opened = true
	return nil
}

// lastLine returns the last whole line of a file, or nil. It cuts off what a crash has left of a later one.
func lastLine(name string) ([]byte, error) {
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return nil, err
	}

	from := max(0, info.Size()-tailBytes)
	tail := make([]byte, info.Size()-from)
	if _, err := f.ReadAt(tail, from); err != nil {
		return nil, err
	}

	end := bytes.LastIndexByte(tail, '\n') + 1
	if end < len(tail) {
		err = f.Truncate(from + int64(end))
	}
	if end == 0 {
		return nil, err
	}
	return tail[bytes.LastIndexByte(tail[:end-1], '\n')+1 : end], err
}

// append writes the waiting lines, after a line about the signer if that is new.
func (c *chain) append(signer *identity.Signer) error {
	lines := c.waiting
	end := c.end
	next := link{}

	// the clock may have gone back
	end.file = max(end.file, time.Now().UTC().Format(dayFile))
	end.signer = signer
	isNew := signer != nil && !signer.Equal(c.end.signer)
	if isNew {
		event := eventSigner
		if c.end.signer == nil {
			event = eventStart
			next.Found = c.found
		}
		lines = append([][]byte{c.log.line(event, "key", signer.Key())}, lines...)
	}

	if len(lines) == 0 {
		return nil
	}
	if isNew || signer != nil && end.file != c.end.file {
		next.Signer = signer.Bytes()
	}

	var text []byte
	for _, line := range lines {
		next.Seq = end.seq + 1
		next.Prev = end.hash
		line, err := chained(line, next, signer)
		if err != nil {
			return err
		}
		text, end.seq, end.hash, next = append(text, line...), next.Seq, hashOf(line), link{}
	}

	out := file{name: filepath.Join(c.dir, end.file), sync: true} // opened each time, in case it was replaced
	if err := out.write(text); err != nil {
		return err
	}

	_ = out.close() // the lines are synced
	c.end = end
	c.waiting = nil
	c.stale = signer != nil
	return nil
}

// writeHead signs where the log ends, and then deletes the files that the head declares expired.
func (c *chain) writeHead() error {
	names, err := dayFiles(c.dir)
	if err != nil {
		return err
	}
	old := c.expire(names)
	head, err := chained(c.log.line(eventHead),
		link{Seq: c.end.seq, Prev: c.end.hash, Signer: c.end.signer.Bytes(), Expired: c.expired}, c.end.signer)
	if err != nil {
		return err
	}

	err = durable.ReplaceFile(filepath.Join(c.dir, headFile), head)
	if err != nil {
		return err
	}

	c.stale = false
	c.log.options.Logger.Info("audit log signed", "seq", c.end.seq, "head", c.end.hash)

	// Deleting a file after an older one has stayed would leave a gap in the chain.
	for _, name := range names[:old] {
		err = os.Remove(filepath.Join(c.dir, name))
		if err != nil {
			return err
		}
	}
	return nil
}

// expire returns how many of the files can go. The newest expired file that ends with a signed line stays, to prove
// that nothing newer is missing.
func (c *chain) expire(names []string) (old int) {
	for i := 1; i < len(names) && c.log.options.ChangesAge > 0; i++ {
		day, _ := time.Parse(dayFile, names[i])
		if day = day.AddDate(0, 0, 1); time.Since(day) < c.log.options.ChangesAge {
			break
		}
		if last, _ := lastLine(filepath.Join(c.dir, names[i])); bytes.Contains(last, []byte(sigField)) {
			old, c.expired = i, day
		}
	}
	return old
}
