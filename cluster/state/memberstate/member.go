package memberstate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Member is what the state machine knows about a node. Raft itself keeps who votes.
type Member struct {
	Node          string        // node id
	Disk          string        // identifies its data folder; with another folder, the node may not vote
	Peer          string        // HOST:PORT for other nodes
	Client        string        // HOST:PORT for clients
	Software      string        // version of its program
	AtMs          int64         // log time of the last change, unix ms
	Removed       bool          // a tombstone: only ReplaceMember brings the id back, with another disk
	Standby       bool          // The node must not vote. Set by SetStandby, and kept if its disk is replaced.
	Former        string        // its latest disks before Disk, oldest first, separated by spaces
	EncryptionKey EncryptionKey // the public key that encrypts secrets for the node; set by SetEncryptionKey
}

// Retired says whether a disk of the node was removed or replaced. Such a disk is never a member again.
func (m *Member) Retired(disk string) bool {
	return disk != "" && (m.Removed && disk == m.Disk || slices.Contains(strings.Fields(m.Former), disk))
}

// Fields lists what SetMember and checkpoints have in common.
func (m *Member) Fields(f *codec.Fields) {
	codec.Str(f, &m.Node, nodeBytesMax)
	codec.Str(f, &m.Disk, nodeBytesMax)
	codec.Str(f, &m.Peer, addressBytesMax)
	codec.Str(f, &m.Client, addressBytesMax)
	f.Text(&m.Software, nodeBytesMax) // whoever built the program chose the text
}

// SetMember adds or changes a node. Repeating it changes nothing. A node that was removed, or that has another disk
// than before, is a conflict.
type SetMember struct {
	Member Member // AtMs, Removed, Standby, Former and EncryptionKey are set by the machine
}

func (c *SetMember) Fields(f *codec.Fields) { c.Member.Fields(f) }

// RemoveMember leaves a tombstone for a node, even an unknown one. It deletes all ticket keys, because the node knows
// them.
type RemoveMember struct {
	Node string
	By   string // empty if the cluster acts by itself
}

func (c *RemoveMember) Fields(f *codec.Fields) {
	codec.Str(f, &c.Node, nodeBytesMax)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// ReplaceMember retires the disk of a node, and lets the node join again with a new disk, even if it was removed. Like
// RemoveMember, it deletes all ticket keys. Repeating it with the same new disk changes nothing.
type ReplaceMember struct {
	Node string
	Old  string // the disk to retire, if the state does not know it
	Disk string // the new disk; if empty, the next SetMember names it
	Peer string
	By   string // empty if the cluster acts by itself
}

func (c *ReplaceMember) Fields(f *codec.Fields) {
	codec.Str(f, &c.Node, nodeBytesMax)
	codec.Str(f, &c.Old, nodeBytesMax)
	codec.Str(f, &c.Disk, nodeBytesMax)
	codec.Str(f, &c.Peer, addressBytesMax)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// Limits of members. Tombstones count.
const (
	formerMax       = 8 // retired disks of one node
	MembersMax      = 1_000
	nodeBytesMax    = topic.NodeBytesMax
	addressBytesMax = 512
)

// SetMember applies the command.
func (m *Machine) SetMember(c *SetMember, e *apply.Effects) apply.Result {
	next := c.Member
	old, exists := btree.Get(&m.members, next.Node)
	switch {
	case next.Node == "":
		return apply.Result{Status: apply.StatusInvalid, Text: "the node has no id"}
	case exists && old.Removed:
		return apply.Result{Status: apply.StatusConflict, Text: fmt.Sprintf("node %s was removed", next.Node)}
	case exists && old.Disk != "" && old.Disk != next.Disk, old.Retired(next.Disk):
		// On another disk, the node has lost the votes and entries that raft relies on. It needs a ReplaceMember.
		return apply.Result{Status: apply.StatusConflict,
			Text: fmt.Sprintf("node %s is a member with another disk", next.Node)}
	case !exists && btree.Len(&m.members) >= MembersMax:
		return apply.Result{Status: apply.StatusLimit,
			Text: fmt.Sprintf("at most %d nodes are remembered, removed ones included", MembersMax)}
	}

	// The command does not carry these fields. Copying them also lets the comparison below recognise a repeat.
	next.AtMs = old.AtMs
	next.Removed = false
	next.Former = old.Former
	next.EncryptionKey = old.EncryptionKey
	next.Standby = old.Standby
	if exists && next == old {
		return apply.Result{Status: apply.StatusOK}
	}

	m.putMember(next, e)
	return apply.Result{Status: apply.StatusOK}
}

// RemoveMember applies the command.
func (m *Machine) RemoveMember(c *RemoveMember, e *apply.Effects) apply.Result {
	old, exists := btree.Get(&m.members, c.Node)
	switch {
	case c.Node == "":
		return apply.Result{Status: apply.StatusInvalid, Text: "the node has no id"}
	case exists && old.Removed:
		return apply.Result{Status: apply.StatusOK}
	case !exists && btree.Len(&m.members) >= MembersMax:
		return apply.Result{Status: apply.StatusLimit,
			Text: fmt.Sprintf("at most %d nodes are remembered, removed ones included", MembersMax)}
	}

	old.Node = c.Node
	old.Removed = true
	old.Standby = false
	old.EncryptionKey = EncryptionKey{}
	m.dropTickets(e)
	m.putMember(old, e)
	return apply.Result{Status: apply.StatusOK}
}

// ReplaceMember applies the command.
func (m *Machine) ReplaceMember(c *ReplaceMember, e *apply.Effects) apply.Result {
	old, exists := btree.Get(&m.members, c.Node)
	switch {
	case c.Node == "":
		return apply.Result{Status: apply.StatusInvalid, Text: "the node has no id"}
	case old.Retired(c.Disk):
		return apply.Result{Status: apply.StatusConflict, Text: fmt.Sprintf("that disk of node %s was removed", c.Node)}
	case c.Disk != "" && c.Disk == old.Disk:
		return apply.Result{Status: apply.StatusOK}
	case !exists && btree.Len(&m.members) >= MembersMax:
		return apply.Result{Status: apply.StatusLimit,
			Text: fmt.Sprintf("at most %d nodes are remembered, removed ones included", MembersMax)}
	}

	former := strings.Fields(old.Former + " " + cmp.Or(old.Disk, c.Old))
	m.dropTickets(e)
	m.putMember(Member{Node: c.Node, Disk: c.Disk, Peer: c.Peer, Standby: old.Standby,
		Former: strings.Join(former[max(0, len(former)-formerMax):], " ")}, e)
	return apply.Result{Status: apply.StatusOK}
}

func (m *Machine) putMember(next Member, e *apply.Effects) {
	next.AtMs = m.now.TimeMs()
	btree.Set(&m.members, next.Node, next)
	e.Change |= apply.ChangedMembers
}

// Member finds a node by id, also one that was removed.
func (v *MemberView) Member(node string) (Member, bool) { return btree.Get(&v.members, node) }

// Members lists all nodes by id, removed ones included. The caller owns the slice.
func (v *MemberView) Members() []Member { return slices.Collect(btree.All(&v.members)) }
