package state

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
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

func (c *FinalizeUpgrade) Fields(f *codec.Fields) { codec.Uint(f, &c.Version) }

func (m *Machine) onFinalizeUpgrade(c *FinalizeUpgrade, e *apply.Effects) apply.Result {
	if c.Version < m.next.ClusterVersion() {
		return apply.Result{Status: apply.StatusConflict, Text: fmt.Sprintf(
			"the cluster version is %d and cannot go back to %d; restore a backup from before the upgrade",
			m.next.ClusterVersion(), c.Version)}
	}

	m.raiseClusterVersion(c.Version)
	e.Change |= apply.ChangedMembers // This makes the node check its links to other nodes again.
	return apply.Result{}
}

// raiseClusterVersion raises the cluster version, and converts the state if the new version needs that.
func (m *Machine) raiseClusterVersion(to format.ClusterVersion) {
	hadAttachments := m.next.Has(feature.Attachments)
	m.timeline.SetClusterVersion(max(m.next.ClusterVersion(), to))
	m.producers.SeparateKafkaProducers()

	if m.next.Has(feature.Attachments) && !hadAttachments {
		m.groups.AttachAllThatCount()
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

// NeedsUpgrade reports whether a command is newer than the cluster version. It must not be proposed: a node may still
// run the old program, or go back to it.
func (v *View) NeedsUpgrade(cmd []byte) bool {
	return len(cmd) > 0 && cmd[0] > format.Command.At(v.ClusterVersion()) ||
		settingsSince(cmd) > max(v.ClusterVersion(), format.First)
}

// settingsSince returns the lowest cluster version that has all settings of a command, or 0 if it has none.
func settingsSince(cmd []byte) (version format.ClusterVersion) {
	switch kind(CommandKind(cmd)) {
	case kindCreateTopic:
		return setting.Topic.Since(&decoded[CreateTopic](cmd).Spec, nil)
	case kindAlterTopic:
		c := decoded[AlterTopic](cmd)
		return setting.Topic.Since(&c.Spec, c.Reset)
	case kindBeginImport:
		return setting.Topic.Since(&decoded[BeginImport](cmd).Spec, nil)
	case kindEndImport:
		return setting.Topic.Since(&decoded[EndImport](cmd).Spec, nil)
	case kindCreateGroup:
		return setting.Group.Since(&decoded[groupstate.CreateGroup](cmd).Spec, nil)
	case kindCreateAttachedGroup:
		return setting.Group.Since(&decoded[groupstate.CreateAttachedGroup](cmd).Spec, nil)
	case kindAlterGroup:
		c := decoded[groupstate.AlterGroup](cmd)
		return setting.Group.Since(&c.Spec, c.Reset)
	case kindAlterAttachedGroup:
		c := decoded[groupstate.AlterAttachedGroup](cmd)
		return setting.Group.Since(&c.Spec, c.Reset)
	case kindCreateTopics:
		for _, spec := range decoded[CreateTopics](cmd).Specs {
			version = max(version, setting.Topic.Since(&spec, nil))
		}
	}
	return version
}

// decoded returns a command of a known kind. A malformed one comes back empty.
func decoded[C any, P pointerTo[C]](cmd []byte) P {
	c := P(new(C))
	if decode(cmd[2:], kind(cmd[1]), c) != nil {
		return new(C)
	}
	return c
}

// Init sets the id of the cluster. It is the first command of a new cluster. Repeating it with the same id changes
// nothing; another id is a conflict.
type Init struct {
	ClusterID string
	Number    uint16                // random, 1 to ClusterNumberMax: it decides where ids start
	Version   format.ClusterVersion // the version that the cluster begins with
}

func (c *Init) Fields(f *codec.Fields) {
	codec.Str(f, &c.ClusterID, field.ClusterIDBytesMax)
	codec.UintMax(f, &c.Number, field.ClusterNumberMax)
	codec.Uint(f, &c.Version)
}

func (m *Machine) onInit(c *Init, _ *apply.Effects) apply.Result {
	switch {
	case c.ClusterID == "":
		return apply.Result{Status: apply.StatusInvalid, Text: "the cluster id is empty"}
	case m.next.clusterID == "":
		m.next.clusterID = c.ClusterID
		m.setClusterNumber(c.Number)
		m.raiseClusterVersion(c.Version)
	case m.next.clusterID != c.ClusterID:
		return apply.Result{Status: apply.StatusConflict, Text: "this is cluster " + m.next.clusterID + " already"}
	}
	return apply.Result{Status: apply.StatusOK}
}
