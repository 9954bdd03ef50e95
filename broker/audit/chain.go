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
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// tailBytes is how much of a file's end is read to find its last line. No line is that long.
const tailBytes = 1 << 20

// chain writes the log of changes, in which each line has the hash of the line before it.
type chain struct {
	log    *Log
	dir    string
	source *identity.Source // nil if lines are not signed

	opened    bool
	end       chainEnd
	found     *foundHead // the head that was on the disk at the start, if its signature was valid
	expired   time.Time  // lines before this time may have been deleted
	waiting   [][]byte   // lines that were taken from the queue, and are not on the disk yet
	headStale bool       // the head file does not name the last line yet
}

// chainEnd describes the last line of the chain, which the next line links to.
type chainEnd struct {
	seq    uint64
	hash   string
	file   string
	signer *identity.Signer // nil until this process has signed a line
}

// RunChanges writes the log of changes into dir until ctx ends, and then writes the rest of the queue. After an error
// it tries again every second. Only the process that holds the data folder may run it. A command that works on a
// stopped node passes a nil source. Its lines are unsigned until the node's next start chains a signed line to them.
func (l *Log) RunChanges(ctx context.Context, dir string, source *identity.Source) error {
	c := &chain{log: l, dir: dir, source: source}
	ticker := time.NewTicker(period)
	defer ticker.Stop()

	for failed := false; ctx.Err() == nil; {
		err := c.flush()
		filled := l.changes.filled

		switch {
		case err != nil && !failed:
			l.options.Logger.Error("audit log: writing fails, so lines wait in memory; check the disk; the node tries again",
				"folder", dir, "error", err)
		case err == nil && failed:
			l.options.Logger.Warn("audit log: writing works again", "folder", dir)
		}

		failed = err != nil
		if failed {
			filled = nil // retry at the next tick, not for every new line
		}

		select {
		case <-filled:
		case <-ticker.C:
		case <-ctx.Done():
		}
	}

	// A flush takes nothing from the queue while the lines of a failed write are waiting, so two may be needed.
	if len(c.waiting) > 0 {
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

	// Take new lines only when the previous ones are written. While the disk fails, the queue's limit bounds the memory.
	if len(c.waiting) == 0 {
		var lost int
		c.waiting, lost = c.log.changes.take()
		if lost > 0 {
			c.waiting = append(c.waiting, c.log.line(eventLost, "count", lost))
		}
	}

	var signer *identity.Signer
	if c.source != nil {
		signer = c.source.Signer()
	}
	if err := c.append(signer); err != nil || !c.headStale {
		return err
	}
	return c.writeHead()
}

// open finds the end of the chain. It repairs nothing but a torn last line: if somebody has changed the files while the
// node was stopped, Verify must still find that.
func (c *chain) open() error {
	if err := safefile.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}

	// Search backward for the last line, because the newest file may have no whole line.
	names, err := dayFiles(c.dir)
	var last []byte
	for i := len(names) - 1; i >= 0 && last == nil && err == nil; i-- {
		c.end.file = names[i]
		last, err = lastLine(filepath.Join(c.dir, names[i]))
	}
	if err != nil {
		return err
	}

	// The head is a signed file that names the last line. A missing or invalid one does not stop the node. The start line
	// then names no head, which Verify reports.
	head, signer, err := readHead(c.dir)
	if err != nil && err != errBadHead && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if signer != nil && c.source != nil {
		c.expired = head.Chain.Expired
		trusted := c.source.SignerTrust().Check(signer, c.log.options.Node, head.Time) == nil
		c.found = &foundHead{Seq: head.Chain.Seq, Hash: head.Chain.Prev, Key: signer.Key(), Trusted: trusted}
	}

	var e entry
	if last != nil {
		_ = json.Unmarshal(last, &e) // a damaged line has no number, and Verify reports it
		c.end.hash = hashOf(last)
	}

	// After a crash the head may be behind the lines. If it is ahead, lines were removed, and continuing from its number
	// leaves a gap that shows this.
	c.end.seq = max(e.Chain.Seq, head.Chain.Seq)
	c.opened = true
	return nil
}

// lastLine returns the last whole line of a file, or nil. If a crash has left a partial line after it, lastLine
// truncates the file there.
func lastLine(name string) ([]byte, error) {
	f, err := safefile.OpenFile(name, os.O_RDWR, 0)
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

// append links and signs the waiting lines, and writes them with one fsync. If the signer is new, a line that announces
// it comes first. With a nil signer, the lines are linked but not signed.
func (c *chain) append(signer *identity.Signer) error {
	lines := c.waiting
	end := c.end // a copy, so that a failed write can be repeated from the same state
	next := link{}

	// Never return to an earlier day's file, even if the clock has gone back.
	end.file = max(end.file, time.Now().UTC().Format(dayFile))
	end.signer = signer

	newSigner := signer != nil && !signer.Equal(c.end.signer)
	if newSigner {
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

	// The first line of each file repeats the certificate, so that the file can be verified after older ones are deleted.
	if newSigner || signer != nil && end.file != c.end.file {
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

		text = append(text, line...)
		end.seq = next.Seq
		end.hash = hashOf(line)
		next = link{} // only the first line has the signer and the head that was found
	}

	out := file{name: filepath.Join(c.dir, end.file), sync: true} // opened each time, in case it was replaced
	if err := out.write(text); err != nil {
		return err
	}

	_ = out.close() // the lines are synced
	c.end = end
	c.waiting = nil
	c.headStale = signer != nil // without a signer, no head can be written
	return nil
}

// writeHead signs where the log ends, and then deletes the files that the head declares expired. In the other order, a
// crash would leave a log that looks as if somebody had removed lines.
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

	c.headStale = false
	c.log.options.Logger.Info("audit log signed", "seq", c.end.seq, "head", c.end.hash)

	// Stop at the first error: deleting a file while an older one remains would leave a gap in the chain.
	for _, name := range names[:old] {
		err = safefile.Remove(filepath.Join(c.dir, name))
		if err != nil {
			return err
		}
	}
	return nil
}

// expire returns how many of the oldest files can be deleted, and advances c.expired. The newest expired file that ends
// with a signed line stays, to prove that nothing newer is missing.
func (c *chain) expire(names []string) (old int) {
	for i := 1; i < len(names) && c.log.options.ChangesAge > 0; i++ {
		day, _ := time.Parse(dayFile, names[i])
		dayEnd := day.AddDate(0, 0, 1)
		if time.Since(dayEnd) < c.log.options.ChangesAge {
			break
		}
		if last, _ := lastLine(filepath.Join(c.dir, names[i])); bytes.Contains(last, []byte(sigField)) {
			old = i
			c.expired = dayEnd
		}
	}
	return old
}
