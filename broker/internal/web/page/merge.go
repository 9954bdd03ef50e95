package page

import (
	"bytes"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

const recordRows = 50

type recordRow struct {
	Partition               uint32
	Offset, TimeMs          int64
	Key, Publisher, Preview string
	Bytes                   uint64
	Tombstone               bool
}

// merger lists the records of several partitions by time.
type merger struct {
	reader  *topicReader
	forward bool
	key     string // if not empty, only records with this key are listed
	text    []byte // only records whose body contains this text are listed
	cursors []*cursor
}

// cursor is a position between two records of a partition.
type cursor struct {
	protocol.PartitionInfo
	at     int64       // where the next read starts
	window int64       // offsets per read; it starts small for huge records, and grows for rare matches
	rows   []recordRow // read, but not listed yet
}

// list returns the next rows. If the error is errReadLimit, the rows and the position are still valid. A search in
// bodies then lists all matches that it has found, although the next page may have newer records of other partitions.
func (m *merger) list() (rows []recordRow, err error) {
	for len(rows) < recordRows {
		if err == nil {
			err = m.fill()
		}

		// Take the oldest waiting row when going forward, and the newest when going backward.
		var best *cursor
		for _, c := range m.cursors {
			if len(c.rows) > 0 && (best == nil || m.forward == (c.rows[0].TimeMs < best.rows[0].TimeMs)) {
				best = c
			}
		}

		if best == nil || err != nil && len(m.text) == 0 {
			break
		}
		rows = append(rows, best.rows[0])
		best.rows = best.rows[1:]
	}
	return rows, err
}

// fill reads until each cursor has a row or has reached its end. The cursors take turns, so that they share the read
// limit.
func (m *merger) fill() error {
	read := m.readBackward
	if m.forward {
		read = m.readForward
	}

	for again := true; again; {
		again = false
		for _, c := range m.cursors {
			atEnd := m.forward && c.at >= c.Next || !m.forward && c.at <= c.Low
			if len(c.rows) > 0 || atEnd {
				continue
			}
			c.window = min(2*c.window+2, 1<<40) // the cap only prevents an overflow
			again = true
			if err := read(c); err != nil {
				return err
			}
		}
	}

	return nil
}

// readForward reads the window after the cursor, and stops early once it has a page of rows.
func (m *merger) readForward(c *cursor) error {
	end := min(c.Next, c.at+c.window)
	var rows []recordRow
	err := m.reader.read(c.Partition, c.at, end, func(at int64, b *batch.Meta, r *batch.Record) bool {
		rows = m.appendMatch(rows, c, at, b, r)
		if len(rows) == recordRows {
			end = at + 1
		}
		return len(rows) < recordRows
	})
	if err == nil {
		c.at, c.rows = end, rows
	}
	return err
}

// readBackward reads the window before the cursor. A log can only be read forward, so it keeps the last page of matches
// and reverses them.
func (m *merger) readBackward(c *cursor) error {
	from := max(c.Low, c.at-c.window)
	var rows []recordRow
	err := m.reader.read(c.Partition, from, c.at, func(at int64, b *batch.Meta, r *batch.Record) bool {
		rows = m.appendMatch(rows, c, at, b, r)
		if len(rows) > recordRows {
			rows = rows[1:]
			from = rows[0].Offset // so that the next read finds the dropped row again
		}
		return true
	})
	if err == nil {
		slices.Reverse(rows)
		c.at, c.rows = from, rows
	}
	return err
}

func (m *merger) appendMatch(rows []recordRow, c *cursor, at int64, b *batch.Meta, r *batch.Record) []recordRow {
	match := bytes.Index(r.Body, m.text)
	if match < 0 || m.key != "" && m.key != string(r.Key) {
		return rows
	}
	return append(rows, recordRow{Partition: c.Partition, Offset: at, TimeMs: b.TimeMs, Key: oneLine(r.Key, 60),
		Publisher: b.Publisher, Preview: previewAt(r.Body, match), Bytes: uint64(len(r.Body)),
		Tombstone: r.Body == nil})
}

// position returns how far the list has come, and whether there are offsets before and after that.
func (m *merger) position() (position string, older, newer bool) {
	var offsets []int64
	for _, c := range m.cursors {
		at := c.at
		if len(c.rows) > 0 { // these rows are read but not listed, so the next page starts with them
			at = c.rows[0].Offset
			if !m.forward {
				at++
			}
		}

		offsets = append(offsets, at)
		older = older || at > c.Low
		newer = newer || at < c.Next
	}

	return formatPosition(offsets...), older, newer
}
