package raftnode

import (
	"encoding/binary"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
)

// Each sealed segment stores raft's configuration as of its end in its Point.Meta:
//
//	+---------+-------------------------+------------------------------------+
//	| version | index of the            | its bytes, as raft encodes a       |
//	| 0x01    | configuration, 8 B, BE  | configuration                      |
//	+---------+-------------------------+------------------------------------+
const (
	membersVersion = 1
	membersHead    = 9
)

// Members is an encoded configuration of raft, and the index of its entry.
type Members struct {
	Index   uint64
	Encoded []byte
}

// Append encodes the members for the metadata of a segment.
func (m *Members) Append(dst []byte) []byte {
	dst = append(dst, membersVersion)
	dst = binary.BigEndian.AppendUint64(dst, m.Index)
	return append(dst, m.Encoded...)
}

// ParseMembers decodes the metadata of a segment.
func ParseMembers(b []byte) (m Members, c raft.Configuration, err error) {
	if len(b) < membersHead || b[0] != membersVersion {
		return m, c, fmt.Errorf("members of the sealed segment: %w: %d bytes, or a version that this program does not know",
			raftlog.ErrCorrupt, len(b))
	}
	m = Members{Index: binary.BigEndian.Uint64(b[1:]), Encoded: b[membersHead:]}
	c, err = DecodeConfiguration(m.Encoded)
	return m, c, err
}

// DecodeConfiguration decodes a configuration of raft. raft's own function panics if the bytes are damaged.
func DecodeConfiguration(b []byte) (c raft.Configuration, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("members: %w: %v", raftlog.ErrCorrupt, p)
		}
	}()
	return raft.DecodeConfiguration(b), nil
}
