package page

import (
	"bytes"
	"errors"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/search"
)

const (
	recordRows = 50

	// searchWindowBytes is about how much the first read of a search covers. A read costs at least one batch, so a search
	// that began with single records would spend its limit on reading the same batches again.
	searchWindowBytes = 256 << 10
)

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
	filter  *search.Filter
	text    []byte // what the previews should show
	cursors []*cursor
}

// cursor is a position between two records of a partition.
type cursor struct {
	partition uint32
	low, end  int64       // the offsets that may be listed
	at        int64       // where the next read starts
	window    int64       // offsets per read; it starts small for huge records, and grows for rare matches
	rows      []recordRow // read, but not listed yet
}

// prepareSearch suits the merger to a filter that may match few records.
func (m *merger) prepareSearch() {
	info := m.reader.topic
	recordBytes := (info.Bytes + info.TieredBytes) / uint64(max(info.Records, 1))
	for _, c := range m.cursors {
		c.window = int64(searchWindowBytes / 2 / max(recordBytes, 16))
	}
}

// list returns the next rows. unfinished says that it has stopped at the page's read limit. It then lists the
// records that it has found, although the next page may have newer records of other partitions.
func (m *merger) list() (rows []recordRow, unfinished bool, _ error) {
	for len(rows) < recordRows {
		if !unfinished {
			err := m.fill()
			unfinished = errors.Is(err, errReadLimit)
			if err != nil && !unfinished {
				return nil, false, err
			}
		}

		// Take the oldest waiting row when going forward, and the newest when going backward.
		var best *cursor
		for _, c := range m.cursors {
			if len(c.rows) > 0 && (best == nil || m.forward == (c.rows[0].TimeMs < best.rows[0].TimeMs)) {
				best = c
			}
		}

		if best == nil {
			break
		}

		rows = append(rows, best.rows[0])
		best.rows = best.rows[1:]
	}

	return rows, unfinished, nil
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
			atEnd := m.forward && c.at >= c.end || !m.forward && c.at <= c.low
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
	end := min(c.end, c.at+c.window)
	var rows []recordRow
	err := m.reader.read(c.partition, c.at, end, func(at int64, b *batch.Meta, r *batch.Record) bool {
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
	from := max(c.low, c.at-c.window)
	var rows []recordRow
	err := m.reader.read(c.partition, from, c.at, func(at int64, b *batch.Meta, r *batch.Record) bool {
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
	if !m.filter.Match(r) {
		return rows
	}

	return append(rows, recordRow{Partition: c.partition, Offset: at, TimeMs: b.TimeMs, Key: oneLine(r.Key, 256),
		Publisher: b.Publisher, Preview: previewAt(r.Body, bytes.Index(r.Body, m.text)), Bytes: uint64(len(r.Body)),
		Tombstone: r.Body == nil})
}

// listedUpTo returns where the next page starts in the cursor's partition.
func (c *cursor) listedUpTo(forward bool) int64 {
	switch {
	case len(c.rows) == 0:
		return c.at
	case forward:
		return c.rows[0].Offset
	}
	return c.rows[0].Offset + 1
}

// position returns how far the list has come, and whether there are offsets before and after that.
func (m *merger) position() (position string, older, newer bool) {
	var offsets []int64
	for _, c := range m.cursors {
		at := c.listedUpTo(m.forward)
		offsets = append(offsets, at)
		older = older || at > c.low
		newer = newer || at < c.end
	}

	return formatPosition(offsets...), older, newer
}

// percentDone returns how many of the offsets are behind the list's position, rounded down.
func (m *merger) percentDone() int {
	var done, all float64
	for _, c := range m.cursors {
		all += float64(c.end - c.low)
		at := c.listedUpTo(m.forward)
		if m.forward {
			done += float64(at - c.low)
		} else {
			done += float64(c.end - at)
		}
	}
	return int(100 * done / max(all, 1))
}
