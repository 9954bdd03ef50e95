package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
)

// HasChanges reports whether an entry has an administrative change.
func HasChanges(b []byte) bool { return len(DescribeChanges(b)) > 0 }

// HasRevocations is like HasChanges, for changes of the revocation list.
func HasRevocations(b []byte) bool {
	return slices.ContainsFunc(changeCommands(b), func(cmd []byte) bool {
		return kind(CommandKind(cmd)) == kindRevoke || kind(CommandKind(cmd)) == kindRevokeSince
	})
}

// changeCommands returns the commands of an entry whose kinds are administrative, as far as the entry can be read.
func changeCommands(b []byte) (list [][]byte) {
	in, err := openEntry(b)
	for more := err == nil; more; {
		var cmd []byte
		cmd, more, _ = in.next()
		if rowOf(cmd).change != nil {
			list = append(list, cmd)
		}
	}
	return list
}

// EntryTimeMs returns the time that the leader has stamped on an entry, in unix ms, or 0 if it cannot be read.
func EntryTimeMs(b []byte) int64 {
	in, _ := openEntry(b)
	return in.timeMs
}

// ActionSetPolicy is the DescribedChange.Action of SetPolicy.
const ActionSetPolicy = "set the policy"

// DescribedChange is an administrative change that was proposed. The state machine may have refused it.
type DescribedChange struct {
	Action string `json:"action"`
	Target string `json:"target,omitempty"`
	By     string `json:"by,omitempty"` // empty if the command names no identity
}

// DescribeChanges lists the administrative changes of an entry. An operator may want to restore to a point before one
// of them.
func DescribeChanges(b []byte) (list []DescribedChange) {
	for _, cmd := range changeCommands(b) {
		h := rowOf(cmd)
		c := h.empty()
		if decode(cmd[2:], kind(cmd[1]), c) != nil {
			continue // Apply refuses a malformed command, so it has changed nothing.
		}
		if d := h.change(c); d != nil {
			d.Action = cmp.Or(d.Action, h.name)
			list = append(list, *d)
		}
	}
	return list
}

// changeOf says what a command changes, and who asked for it.
func changeOf[T ~string](target T, by string) *DescribedChange {
	return &DescribedChange{Target: string(target), By: by}
}

// unlessRoutine is changeOf for a command that is also part of normal operation. It returns nil unless the command
// names an administrator.
func unlessRoutine[T ~string](target T, by string) *DescribedChange {
	if by == "" {
		return nil
	}
	return changeOf(target, by)
}

func (c *CreateTopics) describe() *DescribedChange {
	return changeOf(strings.Trim(fmt.Sprint(c.Names), "[]"), c.By)
}

func describeRevoke(c *certstate.Revoke) *DescribedChange {
	d := changeOf(c.Entry.Value, c.By)
	if c.Remove {
		d.Action = "take back a revocation"
	}
	return d
}

func describeIssue(c *certstate.IssueCertificate) *DescribedChange {
	if c.Previous != (certstate.Certificate{}) {
		return nil // A renewal is routine.
	}
	return changeOf(c.Certificate.Principal, "")
}
