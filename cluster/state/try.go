package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
)

// checker decides whether the commands about topics, imports and fences may be applied. It can change neither the
// partitions nor what identities use, so a dry run can share those with the real machine.
type checker struct {
	*View
	limits *apply.Limits
	parts  topicstate.Live
	groups *groupstate.Checker

	topicCounts, partitionCounts *apply.Shares
}

// dryRun checks a command of one kind.
type dryRun func(*checker, command) apply.Result

// checks has the commands that Try can check. Their handlers use the same checks, or the parts of them. Publishes are
// not tried, because their outcome depends on earlier publishes that are still in flight.
var checks = [256]dryRun{
	kindCreateTopic:     checkBy((*checker).checkCreateTopic),
	kindCreateTopics:    checkBy((*checker).checkCreateTopics),
	kindAlterTopic:      checkBy((*checker).checkAlterTopic),
	kindDeleteTopic:     checkBy((*checker).checkDeleteTopic),
	kindPurgeTopic:      checkBy((*checker).checkPurgeTopic),
	kindUnprotectTopic:  checkBy((*checker).checkUnprotectTopic),
	kindBeginImport:     checkBy((*checker).checkBeginImport),
	kindAddFence:        checkBy((*checker).checkFence),
	kindCancelScheduled: checkBy((*checker).CheckCancel),
	kindPruneGroup:      checkBy((*checker).checkPruneGroup),

	kindCreateAttachedGroup:  checkByGroups((*groupstate.Checker).CheckCreateGroup),
	kindAlterAttachedGroup:   checkByGroups((*groupstate.Checker).CheckAlterGroup),
	kindPauseGroup:           checkByGroups((*groupstate.Checker).CheckPauseGroup),
	kindResetGroup:           checkByGroups((*groupstate.Checker).CheckResetGroup),
	kindDeleteGroup:          checkByGroups((*groupstate.Checker).CheckDeleteGroup),
	kindReplayDead:           checkByGroups((*groupstate.Checker).CheckReplayDead),
	kindPurgeDead:            checkByGroups((*groupstate.Checker).CheckPurgeDead),
	kindAttachGroup:          checkByGroups((*groupstate.Checker).CheckAttachGroup),
	kindDetachGroup:          checkByGroups((*groupstate.Checker).CheckDetachGroup),
	kindReviewQueue:          checkByGroups((*groupstate.Checker).CheckReviewQueue),
	kindSetCheckedGeneration: checkByGroups((*groupstate.Checker).CheckGeneration),
	kindChangeConsumers:      checkByGroups((*groupstate.Checker).CheckChangeConsumers),
	kindCommitOffsets:        checkByGroups((*groupstate.Checker).CheckCommit),
	kindResetOffsets:         checkByGroups((*groupstate.Checker).CheckResetOffsets),
	kindDeleteOffsets:        checkByGroups((*groupstate.Checker).CheckDeleteOffsets),
	kindDeleteKafkaGroup:     checkByGroups((*groupstate.Checker).CheckDeleteKafkaGroup),

	kindRevoke:                  onCopy(certificatesOf, (*certstate.Machine).Revoke),
	kindRevokeSince:             onCopy(certificatesOf, (*certstate.Machine).RevokeSince),
	kindCreateToken:             onCopy(certificatesOf, (*certstate.Machine).CreateToken),
	kindRemoveToken:             onCopy(certificatesOf, (*certstate.Machine).RemoveToken),
	kindIssueCertificate:        onCopy(certificatesOf, (*certstate.Machine).IssueCertificate),
	kindIssueLimitedCertificate: onCopy(certificatesOf, (*certstate.Machine).IssueLimitedCertificate),
	kindSetPolicy:               onCopy(policyOf, (*policystate.Machine).SetPolicy),
	kindSetReadmittingPolicy:    onCopy(policyOf, (*policystate.Machine).SetReadmittingPolicy),
}

// checkBy makes a row of checks. The first result of check is for the handler.
func checkBy[P command, T any](check func(*checker, P) (T, apply.Result)) dryRun {
	return func(k *checker, c command) apply.Result {
		_, r := check(k, c.(P))
		return r
	}
}

// checkByGroups is checkBy for a command about groups.
func checkByGroups[P command, T any](check func(*groupstate.Checker, P) (T, apply.Result)) dryRun {
	return checkBy(func(k *checker, c P) (T, apply.Result) { return check(k.groups, c) })
}

// onCopy makes a row of checks for a subject that has nothing but its view. Its handler gets the dry run's copy.
func onCopy[S any, P command](of func(*checker) S, on func(S, P, *apply.Effects) apply.Result) dryRun {
	return func(k *checker, c command) apply.Result { return on(of(k), c.(P), &apply.Effects{}) }
}

func certificatesOf(k *checker) *certstate.Machine {
	return certstate.New(&k.CertificateView, &k.Point, k.limits)
}

func policyOf(k *checker) *policystate.Machine {
	return policystate.New(&k.PolicyView, &k.Point, k.limits)
}

// Try is a dry run: it reports whether a command would be refused as the next entry, at the log time nowMs, and with
// which result. Such a command need not enter the log. Try changes nothing, and any goroutine may call it.
func (m *Machine) Try(cmd []byte, nowMs int64) (_ apply.Result, refused bool) {
	check := checks[CommandKind(cmd)]
	if check == nil {
		return apply.Result{}, false
	}

	k, body, err := splitHead(cmd)
	if err != nil {
		return apply.Result{}, false
	}
	c := handlers[k].empty()
	if decode(body, k, c) != nil {
		return apply.Result{}, false
	}

	m.trying.Lock()
	defer m.trying.Unlock()

	m.mu.Lock()
	defer m.mu.Unlock()

	view := *m.View()
	timeline.Machine{Point: &view.Point}.BeginEntry(view.Applied(), nowMs)
	limits := m.ceilings.ForMemory(view.LeastMemory())

	dry := m.check
	dry.View = &view
	dry.limits = &limits
	dry.groups = m.groups.ForDryRun(&view.GroupView, &limits)

	r := check(&dry, c)
	return r, !r.Status.Done()
}

// Growth is what an identity wants to create.
type Growth struct {
	By                       string
	Topics, Partitions       uint32
	TopicsMax, PartitionsMax uint64 // as in CreateTopic
}

// TryGrowth is Try for the limits that several commands would reach together.
func (m *Machine) TryGrowth(g Growth) (_ apply.Result, refused bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	r, ok := m.check.checkTopicLimits(g.By, int(g.Topics), g.TopicsMax, g.Partitions, g.PartitionsMax, 0)
	return r, !ok
}
