package group

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// stalledAfter is how long jobs may wait while the workers hold none.
	stalledAfter = time.Minute

	// kafkaStalledAfter is the same for a Kafka group. The broker does not know whether its consumers are busy, so they
	// get Kafka's default for max.poll.interval.ms.
	kafkaStalledAfter = 5 * time.Minute

	// commitAttendsFor is how long a commit shows that a Kafka group without members has a worker. Consumers that assign
	// partitions to themselves never join their group.
	commitAttendsFor = 5 * time.Minute
)

// Facts are what somebody may know about a group at one moment.
type Facts struct {
	Group  Any
	Lag    Lag
	Dead   uint64
	Leases *LeaseCounts // nil if the leader has not answered

	// The leader's counts cover all topics of a group, so they are used only for somebody who may see the work in all.
	SeesAllWork bool

	SeesDeadLetters bool // whether that somebody may use the dead-letter topic
}

// Troubles returns what is wrong with a group, in the order of protocol.TroubleKinds. It is the only place that judges
// groups. The facts must come from the view.
func (c *Coordinators) Troubles(view *state.View, facts *Facts) (troubles []protocol.GroupTrouble) {
	j := &judge{Facts: facts, coordinators: c, view: view}

	for _, check := range []func() *protocol.GroupTrouble{j.losingJobs, j.failing, j.stalled, j.noWorker,
		j.noDeadLetters, j.deadJobs} {
		if trouble := check(); trouble != nil {
			troubles = append(troubles, *trouble)
		}
	}
	return troubles
}

// judge has one method for each kind of trouble, which returns nil if the group does not have it.
type judge struct {
	*Facts
	coordinators *Coordinators
	view         *state.View
}

func (j *judge) losingJobs() *protocol.GroupTrouble {
	deleted := j.Lag.LostLately
	erased := uint64(0)
	if j.SeesAllWork && j.Leases != nil && j.Group.Native != nil {
		erased = j.Leases.erased[j.Group.Native.ID]
	}

	trouble := &protocol.GroupTrouble{Kind: protocol.TroubleLosingJobs, Jobs: deleted + erased}
	switch {
	case deleted > 0:
		trouble.Text = fmt.Sprintf("Retention or a purge has deleted %s that the group had not finished.", jobs(deleted))
		if g := j.Group.Native; g != nil && len(g.Spec.Filters) > 0 {
			trouble.Text += " Its filters may have left some of them out."
		}
		trouble.Next = "Add workers, or raise the topic's limits with 'waxwing topic alter'."
		if j.isPaused() {
			trouble.Next = fmt.Sprintf("Run 'waxwing group resume %s', or raise the topic's limits with "+
				"'waxwing topic alter'.", j.argument())
		}
	case erased > 0:
		trouble.Text = fmt.Sprintf("Erasure has deleted %s that had started and not finished, because the time to live "+
			"had ended.", jobs(erased))
		trouble.Next = "Publish records that may be postponed or retried with a longer time to live, or with none."
	default:
		return nil
	}
	return trouble
}

func (j *judge) failing() *protocol.GroupTrouble {
	if j.Lag.Failing == 0 || j.isPaused() {
		return nil
	}

	count := jobs(j.Lag.Failing)
	if j.Lag.Retries > j.Lag.Failing { // The others have failed once, or were not counted.
		count = "at least " + count
	}
	return &protocol.GroupTrouble{Kind: protocol.TroubleFailing, Jobs: j.Lag.Failing,
		Text: fmt.Sprintf("It is retrying %s without success.", count),
		Next: fmt.Sprintf("Read the errors with 'waxwing group show %s', and fix the worker or its dependencies. 'waxwing "+
			"record set-aside' marks a record as dead.", j.argument())}
}

func (j *judge) stalled() *protocol.GroupTrouble {
	hasWorker, _ := j.hasWorker()
	var trouble *protocol.GroupTrouble
	switch {
	case !hasWorker || j.isPaused() || !j.SeesAllWork:
	case j.Group.Kafka != nil:
		trouble = j.stalledKafkaGroup()
	default:
		trouble = j.stalledRank()
	}

	if trouble != nil || j.Lag.Overdue == 0 {
		return trouble
	}
	return &protocol.GroupTrouble{Kind: protocol.TroubleStalled, Jobs: j.Lag.Overdue,
		Text: fmt.Sprintf("It waits for %s whose scheduled time has passed, but that the broker cannot publish.",
			jobs(j.Lag.Overdue)),
		Next: "'waxwing group show' says why. Restore the publisher's permission, or cancel the records."}
}

func (j *judge) stalledKafkaGroup() *protocol.GroupTrouble {
	waiting := j.Lag.Aged[0]
	activeMs := max(j.Lag.CommittedMs, j.Group.Kafka.CreatedMs)
	if waiting == 0 || j.coordinators.options.Replica.LogTimeMs()-activeMs < kafkaStalledAfter.Milliseconds() {
		return nil
	}
	return &protocol.GroupTrouble{Kind: protocol.TroubleStalled, Jobs: waiting,
		Text: fmt.Sprintf("It has members and a backlog of %s, but commits no offsets.", jobs(waiting)),
		Next: "Look for errors in the logs of its consumers, and check that they commit."}
}

// stalledRank finds the highest rank whose jobs wait while no worker attends to it. A worker that holds a job keeps
// extending its lease, so that job is long and not stuck.
func (j *judge) stalledRank() *protocol.GroupTrouble {
	leases := j.leases()
	for _, rank := range slices.Sorted(maps.Keys(j.Lag.Aged)) {
		waiting := j.Lag.Aged[rank]
		switch {
		case leases.BusyRanks&(1<<rank) != 0:
		case leases.BusyRanks != 0:
			name := "The lowest priority"
			if pattern := RankPattern(&j.Group.Native.Spec, rank); pattern != "" {
				name = "The priority " + pattern
			}
			return &protocol.GroupTrouble{Kind: protocol.TroubleStalled, Jobs: waiting,
				Text: fmt.Sprintf("%s has a backlog of %s, but the workers are processing only other priorities.",
					name, jobs(waiting)),
				Next: fmt.Sprintf("Add workers, and check that they may consume its topics. 'waxwing group show %s' shows the "+
					"backlog per priority.", j.argument())}
		case leases.InFlight == 0: // A leader of an earlier release reports no busy ranks.
			waiting = j.Lag.Records - j.Lag.Retries
			return &protocol.GroupTrouble{Kind: protocol.TroubleStalled, Jobs: waiting,
				Text: fmt.Sprintf("It has workers and a backlog of %s, but nothing is being worked on.", jobs(waiting)),
				Next: fmt.Sprintf("Check that the workers are requesting records and may consume the topic. 'waxwing group show "+
					"%s' shows any limit or earlier record that blocks delivery.", j.argument())}
		}
	}
	return nil
}

func (j *judge) noWorker() *protocol.GroupTrouble {
	hasWorker, known := j.hasWorker()
	if hasWorker || !known || j.isPaused() || j.Lag.Records == 0 {
		return nil
	}

	return &protocol.GroupTrouble{Kind: protocol.TroubleNoWorker, Jobs: j.Lag.Records,
		Text: fmt.Sprintf("It has a backlog of %s, and no worker is connected.", jobs(j.Lag.Records)),
		Next: fmt.Sprintf("Start a worker. If nobody needs the group, run 'waxwing group rm %s'.", j.argument())}
}

func (j *judge) noDeadLetters() *protocol.GroupTrouble {
	g := j.Group.Native
	if g == nil || g.Spec.DeadLetterTopic() == "" || !j.SeesDeadLetters {
		return nil
	}

	options := &j.coordinators.options
	name := g.Spec.DeadLetterTopic()
	next := fmt.Sprintf("Choose a dead-letter topic again, as an identity that may manage it: "+
		"'waxwing group alter %s --dead-letter TOPIC'.", j.argument())

	_, cause := deadLetterTarget(j.view, options.Authority.Policy(), g)
	if cause == "" {
		_, isFull := options.Quotas.Admit(options.Authority.Policy(), name, 0)
		if !isFull {
			return nil
		}
		cause = fmt.Sprintf("the storage quota of %s is full", name)
		next = "Raise that quota in the policy, or delete records of the topics that it covers."
	}

	return &protocol.GroupTrouble{Kind: protocol.TroubleNoDeadLetters, Next: next,
		Text: fmt.Sprintf("Dead records are parked in their own topic, because %s.", cause)}
}

func (j *judge) deadJobs() *protocol.GroupTrouble {
	if j.Dead == 0 {
		return nil
	}

	return &protocol.GroupTrouble{Kind: protocol.TroubleDeadJobs, Jobs: j.Dead,
		Text: fmt.Sprintf("It has given up on %s.", jobs(j.Dead)),
		Next: fmt.Sprintf("Read why with 'waxwing dlq ls %s'. Then use 'dlq replay' or 'dlq purge'.", j.argument())}
}

// argument returns the group's name for a command that somebody may paste into a shell. Whoever creates a group chooses
// its name, and a Kafka client may choose any text. So a name that could mean something else becomes a placeholder.
func (j *judge) argument() string {
	name := string(j.Group.Name())
	_, err := topic.ParseName(name)
	if err != nil || strings.HasPrefix(name, "-") {
		return "GROUP"
	}
	return name
}

func (j *judge) isPaused() bool { return j.Group.Native != nil && j.Group.Native.Paused }

// hasWorker reports whether somebody attends to the group. Of a native group, only the leader knows that.
func (j *judge) hasWorker() (has, known bool) {
	if kafka := j.Group.Kafka; kafka != nil {
		sinceCommitMs := j.coordinators.options.Replica.LogTimeMs() - j.Lag.CommittedMs
		commitsAlone := kafka.Generation == 0 && sinceCommitMs < commitAttendsFor.Milliseconds()
		return len(kafka.Members) > 0 || commitsAlone, true
	}

	_, has = j.Leases.Of(j.Group.Native.ID)
	return has, j.Leases != nil
}

// leases returns the leader's counts, or zeros if there are none.
func (j *judge) leases() (count protocol.GroupCount) {
	if j.Group.Native != nil {
		count, _ = j.Leases.Of(j.Group.Native.ID)
	}
	return count
}

func jobs(count uint64) string {
	if count == 1 {
		return "1 record"
	}
	return fmt.Sprintf("%d records", count)
}
