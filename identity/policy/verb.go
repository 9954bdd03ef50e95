package policy

import (
	"fmt"
	"strings"
)

// Verb is what a principal wants to do.
type Verb uint8

// Verbs.
const (
	Publish   Verb = iota + 1 // write records to a topic
	Subscribe                 // read live and retained records of a topic
	Consume                   // read through a group: needs the group and the topic
	Manage                    // create, alter, trim and delete a topic
	Describe                  // names, settings, sizes, members and lag of a topic or group, but no records
	Observe                   // metrics and status; no resource
	Admin                     // policy, members, revocation; no resource
	Backup                    // download a snapshot, which has all records; no resource
	Issue                     // create tokens for certificates; its rules name identities
	Transact                  // use Kafka's transactions; its rules name transactional ids
	Import                    // restore a topic with its offsets and times; needs Manage and Publish, too

	verbEnd
)

var verbNames = [verbEnd]string{"", "publish", "subscribe", "consume", "manage", "describe", "observe", "admin",
	"backup", "issue", "transact", "import"}

// Verbs are all verbs.
func Verbs() []Verb {
	return []Verb{Publish, Subscribe, Consume, Manage, Describe, Observe, Admin, Backup, Issue, Transact, Import}
}

// String is the verb as the policy document writes it.
func (v Verb) String() string {
	if v == 0 || v >= verbEnd {
		return fmt.Sprintf("verb(%d)", uint8(v))
	}
	return verbNames[v]
}

// HasResource reports whether the verb is about a topic, a group or a transactional id.
func (v Verb) HasResource() bool { return resourceVerbs.has(v) }

// HasGroups reports whether rules name groups for the verb. Manage finds a group's name among its topics instead.
func (v Verb) HasGroups() bool { return groupVerbs.has(v) }

// ParseVerb reads a verb as the policy document writes it.
func ParseVerb(s string) (Verb, error) {
	for _, v := range Verbs() {
		if verbNames[v] == s {
			return v, nil
		}
	}
	return 0, fmt.Errorf("unknown verb %.32q; use one of %s", s, VerbNames())
}

// VerbNames lists all verbs, for messages.
func VerbNames() string { return strings.Join(verbNames[1:], ", ") }

// verbSet is a set of verbs, a bit each.
type verbSet uint16

func (s verbSet) has(v Verb) bool { return s&(1<<v) != 0 }

func (s *verbSet) add(v Verb) { *s |= 1 << v }

const (
	groupVerbs    = verbSet(1<<Consume | 1<<Describe)
	resourceVerbs = verbSet(1<<Publish|1<<Subscribe|1<<Manage|1<<Transact|1<<Import) | groupVerbs
)
