package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// changeKinds are the administrative changes: what somebody may want to undo by a restore, and all that
// PreviewRevocations reads.
var changeKinds = []kind{kindCreateTopic, kindCreateTopics, kindAlterTopic, kindDeleteTopic, kindSetPolicy, kindRevoke,
	kindRevokeSince, kindRemoveMember, kindReplaceMember, kindCreateGroup, kindAlterGroup, kindPauseGroup,
	kindResetGroup, kindDeleteGroup, kindDeleteKafkaGroup, kindDeleteOffsets, kindReplayDead, kindPurgeDead,
	kindCreateToken, kindRemoveToken, kindIssueCertificate, kindFinalizeUpgrade}

// HasChanges reports whether an entry has an administrative change. It decodes no command.
func HasChanges(b []byte) bool { return len(changeCommands(b)) > 0 }

// HasRevocations is like HasChanges, for changes of the revocation list.
func HasRevocations(b []byte) bool {
	return slices.ContainsFunc(changeCommands(b), func(cmd []byte) bool {
		return kind(CommandKind(cmd)) == kindRevoke || kind(CommandKind(cmd)) == kindRevokeSince
	})
}

func changeCommands(b []byte) (list [][]byte) {
	in, err := openEntry(b)
	for more := err == nil; more; {
		var cmd []byte
		if cmd, more, _ = in.next(); slices.Contains(changeKinds, kind(CommandKind(cmd))) {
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

// DescribedChange is an administrative change that was proposed. The state machine may have refused it.
type DescribedChange struct {
	Action string `json:"action"`
	Target string `json:"target,omitempty"`
	By     string `json:"by,omitempty"` // "" = the command does not say
}

// DescribeChanges lists the administrative changes of an entry, except renewals of certificates.
func DescribeChanges(b []byte) (list []DescribedChange) {
	for _, cmd := range changeCommands(b) {
		k := kind(CommandKind(cmd))
		c := handlers[k].empty()
		if decode(cmd[2:], k, c) != nil {
			continue // it has changed nothing
		}
		if issue, ok := c.(*IssueCertificate); ok && issue.Previous != (Certificate{}) {
			continue
		}
		d := DescribedChange{Action: handlers[k].name}
		if revoke, ok := c.(*Revoke); ok && revoke.Remove {
			d.Action = "take back a revocation"
		}
		d.Target, d.By = targetOf(c)
		list = append(list, d)
	}
	return list
}

// targetOf returns what a command changes, and who asked for it.
func targetOf(c command) (target, by string) {
	switch c := c.(type) {
	case *CreateTopic:
		return string(c.Name), c.By
	case *CreateTopics:
		return strings.Trim(fmt.Sprint(c.Names), "[]"), c.By
	case *AlterTopic:
		return string(c.Name), c.By
	case *DeleteTopic:
		return string(c.Name), c.By
	case *SetPolicy:
		return "", c.By
	case *Revoke:
		return c.Entry.Value, c.By
	case *RevokeSince:
		return cmp.Or(c.Entry.Value, "undo"), c.By
	case *RemoveMember:
		return c.Node, ""
	case *ReplaceMember:
		return c.Node, ""
	case *CreateGroup:
		return string(c.Name), c.By
	case *AlterGroup:
		return string(c.Name), c.By
	case *PauseGroup:
		return string(c.Name), ""
	case *ResetGroup:
		return string(c.Name), c.By
	case *DeleteGroup:
		return string(c.Name), c.By
	case *DeleteKafkaGroup:
		return string(c.Group), ""
	case *DeleteOffsets:
		return string(c.Group), ""
	case *ReplayDead:
		return string(c.Group), c.By
	case *PurgeDead:
		return string(c.Group), c.By
	case *CreateToken:
		return c.Token.Principal, c.Token.Creator.Principal
	case *IssueCertificate:
		return c.Certificate.Principal, ""
	}
	return "", ""
}
