package segmentsync

import (
	"bytes"
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/storage"
)

// sink receives a snapshot, which is a list of segments.
type sink struct {
	in          *Installer
	index, term uint64
	members     raftnode.Members
	stream      []byte
}

// ID names the snapshot.
func (s *sink) ID() string { return fmt.Sprintf("install-%d", s.index) }

// Write receives a part of the list.
func (s *sink) Write(b []byte) (int, error) {
	if len(s.stream)+len(b) > storage.ListingBytesMax {
		return 0, fmt.Errorf("a snapshot's list of segments has more than %d bytes", storage.ListingBytesMax)
	}
	s.stream = append(s.stream, b...)
	return len(b), nil
}

// Cancel discards the list.
func (s *sink) Cancel() error { return nil }

// Close returns nil only if every segment is here and was read back from the disk.
func (s *sink) Close() error {
	listing, err := storage.ParseListing(s.stream)
	if err != nil {
		return fmt.Errorf("install up to entry %d: %w", s.index, err)
	}

	end := listing.Point
	if end.Index != s.index || end.Term != s.term || !bytes.Equal(end.Meta, s.members.Append(nil)) {
		return fmt.Errorf("install up to entry %d, term %d: %w: it is of entry %d, term %d, or of other members",
			s.index, s.term, storage.ErrListingCorrupt, end.Index, end.Term)
	}
	return s.in.offer(listing)
}
