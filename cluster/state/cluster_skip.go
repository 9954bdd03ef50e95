package state

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Skipped is an entry that an operator told the node to skip, because it could not be applied. It stays in the state,
// so that the state differs from that of a node which applied the entry.
type Skipped struct {
	Index uint64
	Sum   [32]byte // SHA-256 of the entry
}

// Skip skips the entry at a raft index. It takes the place of Apply.
func (m *Machine) Skip(index uint64, b []byte) error {
	if index <= m.next.Applied() {
		return fmt.Errorf("entry %d does not follow entry %d, the last one applied", index, m.next.Applied())
	}

	m.timeline.BeginEntry(index, 0)
	m.next.chain = m.next.chain.Next(index, b)
	m.next.skipped = append(slices.Clip(m.next.skipped), Skipped{index, sha256.Sum256(b)})
	m.publishView()
	return nil
}

// Skipped lists the skipped entries, in order. The result is read-only.
func (v *View) Skipped() []Skipped { return v.skipped }

func (s *Skipped) item(f *codec.Fields) {
	codec.Uint(f, &s.Index)
	f.Fixed(s.Sum[:])
}

func (r *restorer) readSkipped(c *codec.Cursor) error {
	var s Skipped
	v := &r.m.next

	var previous uint64
	if n := len(v.skipped); n > 0 {
		previous = v.skipped[n-1].Index
	}
	if checkpoint.Read(c, s.item) && (s.Index <= previous || s.Index > v.Applied()) {
		return checkpoint.Errorf("entry %d was skipped, and it is out of order", s.Index)
	}

	v.skipped = append(v.skipped, s)
	return nil
}
