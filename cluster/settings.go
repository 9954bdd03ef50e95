package cluster

import (
	"errors"
	"fmt"
	"iter"

	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ErrNoArchive refuses tiering on a node without an archive. The state machine cannot check this, because each node has
// its own archive settings.
var ErrNoArchive = errors.New("a tiered topic keeps old records in the archive's bucket, but this node has no " +
	"archive; set archive.url on every node, or start waxwing dev with --archive")

// CheckSettings returns an error if a topic cannot get the settings in spec: a setting needs a newer cluster version,
// or tiering needs an archive (ErrNoArchive). A topic that is already tiered is exempt from the second check, so that
// it can still be changed.
func (r *Replica) CheckSettings(name topic.Name, spec *protocol.TopicSpec) error {
	if err := r.checkVersions(setting.Topic.Values(spec)); err != nil {
		return err
	}
	if t, exists := r.View().Topic(name); spec.Tiered && r.options.Archive == nil && !(exists && t.Spec.Tiered) {
		return ErrNoArchive
	}
	return nil
}

// CheckGroupSettings returns an error if a setting in spec needs a newer cluster version.
func (r *Replica) CheckGroupSettings(spec *protocol.GroupSpec) error {
	return r.checkVersions(setting.Group.Values(spec))
}

func (r *Replica) checkVersions(settings iter.Seq[setting.Value]) error {
	for v := range settings {
		if !v.IsZero() && v.Since > r.View().ClusterVersion() {
			return r.needsVersion("the setting "+v.Name, v.Since)
		}
	}
	return nil
}

// CheckPolicy is CheckSettings for a policy that replaces current, which may be nil.
func (r *Replica) CheckPolicy(next, current *policy.Policy) error {
	if err := next.CheckPatterns(); err != nil {
		return err
	}
	if next.Since() > r.View().ClusterVersion() {
		return r.needsVersion("a setting of an auto_create rule", next.Since())
	}
	if next.NamesOIDC() && r.View().ClusterVersion() < policy.OIDCSince {
		return r.needsVersion("the section oidc", policy.OIDCSince)
	}
	if text := next.NewSpelling(); text != "" && r.View().ClusterVersion() < policy.SpellingsSince {
		return r.needsVersion(fmt.Sprintf("the spelling %q in a policy", text), policy.SpellingsSince)
	}
	if next.Tiers() && r.options.Archive == nil && (current == nil || !current.Tiers()) {
		return fmt.Errorf("auto_create: %w", ErrNoArchive)
	}
	return nil
}

func (r *Replica) needsVersion(what string, version format.ClusterVersion) error {
	return fmt.Errorf("%s needs cluster version %d, but the cluster has version %d; upgrade all nodes, then run: %s",
		what, version, r.View().ClusterVersion(), version.FinalizeCommand())
}
