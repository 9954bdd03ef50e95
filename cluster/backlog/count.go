package backlog

import (
	"math"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// count is one pass over the backlog of a partition. It reads only what the last pass has not counted.
type count struct {
	reader      *Reader
	readsMax    int     // bytes; the rest is estimated, and left to later passes
	known       []Piece // of the last pass, as far as this one has not passed them
	countsBytes bool

	total  Size
	pieces []Piece // for the next pass
}

// add counts a range. Ranges must come in ascending order.
func (c *count) add(r topic.OffsetRange) {
	for !r.IsEmpty() {
		for len(c.known) > 0 && c.known[0].From < r.End && !c.isValid(&c.known[0], r) {
			c.known = c.known[1:]
		}

		unknown := r
		if len(c.known) > 0 {
			unknown.End = min(r.End, c.known[0].From)
		}

		if unknown.IsEmpty() {
			r.From = c.known[0].End
			c.keep(c.known[0])
			c.known = c.known[1:]
		} else if piece, ok := c.read(unknown); ok {
			r.From = piece.End
			c.keep(piece)
		} else {
			r.From = unknown.End
			c.estimate(unknown)
		}
	}
}

// isValid reports whether all jobs of a piece still count, in the range r.
func (c *count) isValid(p *Piece, r topic.OffsetRange) bool {
	return p.From >= r.From && p.End <= r.End && p.expiresMs > c.reader.nowMs
}

// read measures the beginning of a range. It drops errors: the code that delivers the records reports them, and a
// corrupt record must not stop the publishers.
func (c *count) read(r topic.OffsetRange) (_ Piece, ok bool) {
	if c.reader.BytesRead >= c.readsMax {
		return Piece{}, false
	}

	piece, err := c.reader.Measure(r)
	if err != nil {
		c.readsMax = 0
		return Piece{}, false
	}

	// An open transaction may still be aborted.
	if piece.End > c.reader.View.Stable(c.reader.Partition) {
		piece.expiresMs = 0
	}
	return piece, true
}

// keep counts a piece. It joins small neighbors, so that memory grows with the bytes and not with the passes.
func (c *count) keep(p Piece) {
	c.total = c.total.plus(p.Size)

	if n := len(c.pieces); n > 0 && c.pieces[n-1].End == p.From && c.pieces[n-1].Bytes+p.Bytes <= readBytes {
		last := &c.pieces[n-1]
		last.End = p.End
		last.Size = last.plus(p.Size)
		last.expiresMs = min(last.expiresMs, p.expiresMs)
		return
	}
	c.pieces = append(c.pieces, p)
}

// estimate counts a range without reading it: one job for each offset, and a lower bound for the bytes.
func (c *count) estimate(r topic.OffsetRange) {
	c.total.Records += uint64(r.End - r.From)

	// There may be very many ranges, so only the last one gets a size. It has the waiting jobs.
	if c.countsBytes && r.End == c.reader.View.NextOffset(c.reader.Partition) {
		bytes, _, _ := c.reader.Log.CountBack(c.reader.Partition, r.From, r.End, math.MaxUint64)
		c.total.Bytes += bytes
	}
}
