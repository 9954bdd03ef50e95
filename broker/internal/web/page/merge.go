package page

import (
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
	key     string // "" = all records
	cursors []*cursor
}

// cursor is a position between two records of a partition.
type cursor struct {
	protocol.PartitionInfo
	at     int64       // where the next read starts
	window int64       // size of the last read; it grows, because records may be huge or matches rare
	rows   []recordRow // read, but not listed yet
}

// list returns the next rows. With errReadLimit, they and the position are valid.
func (m *merger) list() (rows []recordRow, err error) {
	for len(rows) < recordRows {
		var best *cursor
		for _, c := range m.cursors {
			if err := m.fill(c); err != nil {
				return rows, err
			}
			if len(c.rows) > 0 && (best == nil || m.forward == (c.rows[0].TimeMs < best.rows[0].TimeMs)) {
				best = c
			}
		}
		if best == nil {
			break
		}
		rows, best.rows = append(rows, best.rows[0]), best.rows[1:]
	}
	return rows, nil
}

// fill reads until a cursor has a row or has reached the end.
func (m *merger) fill(c *cursor) (err error) {
	for len(c.rows) == 0 && err == nil {
		c.window = min(2*c.window+2, 1<<40)
		switch {
		case m.forward && c.at < c.Next:
			err = m.readForward(c)
		case !m.forward && c.at > c.Low:
			err = m.readBackward(c)
		default:
			return nil
		}
	}
	return err
}

func (m *merger) readForward(c *cursor) error {
	end := min(c.Next, c.at+c.window)
	var rows []recordRow
	err := m.reader.read(c.Partition, c.at, end, func(at int64, b *batch.Meta, r *batch.Record) bool {
		if rows = m.appendMatch(rows, c, at, b, r); len(rows) == recordRows {
			end = at + 1
		}
		return len(rows) < recordRows
	})
	if err == nil {
		c.at, c.rows = end, rows
	}
	return err
}

func (m *merger) readBackward(c *cursor) error {
	from := max(c.Low, c.at-c.window)
	var rows []recordRow
	err := m.reader.read(c.Partition, from, c.at, func(at int64, b *batch.Meta, r *batch.Record) bool {
		if rows = m.appendMatch(rows, c, at, b, r); len(rows) > recordRows {
			rows, from = rows[1:], rows[1].Offset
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
	if m.key != "" && m.key != string(r.Key) {
		return rows
	}
	return append(rows, recordRow{Partition: c.Partition, Offset: at, TimeMs: b.TimeMs, Key: oneLine(r.Key, 60),
		Publisher: b.Publisher, Preview: preview(r.Body), Bytes: uint64(len(r.Body)), Tombstone: r.Body == nil})
}

// position returns how far the list has come, and whether there are offsets before and after that.
func (m *merger) position() (position string, older, newer bool) {
	var offsets []int64
	for _, c := range m.cursors {
		at := c.at
		if len(c.rows) > 0 {
			if at = c.rows[0].Offset; !m.forward {
				at++
			}
		}
		offsets = append(offsets, at)
		older, newer = older || at > c.Low, newer || at < c.Next
	}
	return formatPosition(offsets...), older, newer
}
