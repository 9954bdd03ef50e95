package state

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

// FinalizeUpgrade raises the cluster version. From the next command on, every replica writes the formats of the new
// version. The leader proposes it only if every member can read them. Repeating it changes nothing.
//
// Its encoding never changes, so that an older program learns why it cannot go on.
type FinalizeUpgrade struct {
	Version format.ClusterVersion
}

func (c *FinalizeUpgrade) fields(f *codec.Fields) { codec.Uint(f, &c.Version) }

func (m *Machine) onFinalizeUpgrade(c *FinalizeUpgrade, e *Effects) Result {
	if c.Version < m.next.clusterVersion {
		return Result{Status: StatusConflict, Text: fmt.Sprintf(
			"the cluster version is %d and cannot go back to %d; restore a backup from before the upgrade",
			m.next.clusterVersion, c.Version)}
	}

	m.raiseClusterVersion(c.Version)
	e.Change |= ChangedMembers // This makes the node check its links to other nodes again.
	return Result{}
}

// raiseClusterVersion raises the cluster version, and converts the state if the new version needs that.
func (m *Machine) raiseClusterVersion(to format.ClusterVersion) {
	hadAttachments := m.next.Has(feature.Attachments)
	m.next.clusterVersion = max(m.next.clusterVersion, to)
	m.producers.separateKafkaProducers()

	if m.next.Has(feature.Attachments) && !hadAttachments {
		m.queues.attachAllThatCount()
	}
}

// checkClusterVersion fails for a command that sets a cluster version which this program does not know.
func checkClusterVersion(c command) error {
	switch c := c.(type) {
	case *Init:
		return c.Version.Check()
	case *FinalizeUpgrade:
		return c.Version.Check()
	}
	return nil
}

// ClusterVersion decides which formats the cluster writes.
func (v *View) ClusterVersion() format.ClusterVersion { return v.clusterVersion }

// Has reports whether a rule applies in the cluster's version.
func (v *View) Has(f feature.Feature) bool { return v.clusterVersion >= format.ClusterVersion(f) }

// NeedsUpgrade reports whether a command is newer than the cluster version. It must not be proposed: a node may still
// run the old program, or go back to it.
func (v *View) NeedsUpgrade(cmd []byte) bool {
	return len(cmd) > 0 && cmd[0] > format.Command.At(v.clusterVersion) ||
		settingsSince(cmd) > max(v.clusterVersion, format.First)
}

// settingsSince returns the lowest cluster version that has all settings of a command, or 0 if it has none.
func settingsSince(cmd []byte) format.ClusterVersion {
	switch k := kind(CommandKind(cmd)); k {
	case kindCreateTopic, kindCreateTopics, kindAlterTopic, kindCreateGroup, kindAlterGroup,
		kindCreateAttachedGroup, kindAlterAttachedGroup, kindBeginImport, kindEndImport:
		c := handlers[k].empty()
		if decode(cmd[2:], k, c) == nil {
			return c.(withSettings).since()
		}
	}
	return 0
}

type withSettings interface{ since() format.ClusterVersion }

func (c *CreateTopic) since() format.ClusterVersion { return setting.Topic.Since(&c.Spec, nil) }
func (c *AlterTopic) since() format.ClusterVersion  { return setting.Topic.Since(&c.Spec, c.Reset) }
func (c *CreateGroup) since() format.ClusterVersion { return setting.Group.Since(&c.Spec, nil) }
func (c *AlterGroup) since() format.ClusterVersion  { return setting.Group.Since(&c.Spec, c.Reset) }

func (c *CreateTopics) since() (version format.ClusterVersion) {
	for i := range c.Specs {
		version = max(version, setting.Topic.Since(&c.Specs[i], nil))
	}
	return version
}
