package group

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

// showMembers prints a group with its lag and its members.
func showMembers(a *cli.App, info *client.GroupInfo) error {
	if a.Flags.Output == "json" {
		return a.PrintJSON(info)
	}
	if info.Kafka() {
		return showKafkaGroup(a, info)
	}
	if err := showGroup(a, info); err != nil {
		return err
	}

	// The details go to standard error, so that a pipe gets only the table of positions.
	a.Infof("kind native")
	a.Infof("%s", describe(info))
	showLag(a, info)
	if !info.Members.Known {
		a.Infof("members are unknown, because the leader did not respond")
	} else {
		a.Infof("%d members hold %d records", info.Members.Count, info.Members.InFlight)
	}
	if info.Members.Limit != "" {
		a.Warnf("warning: the group is held back by %s", cli.Printable(info.Members.Limit))
	}

	for _, m := range info.Members.List {
		where := "on " + m.Node
		if m.Node == "" {
			where = "without a connection"
		}
		from := ""
		if m.Address != "" {
			from = ", from " + cli.Printable(m.Address)
		}
		a.Infof("%s %s holds %d (member %s%s)", cli.OrDash(m.Identity), where, m.Held, m.ID, from)
	}

	showWork(a, info)
	showTroubles(a, info)
	return nil
}

// showWork prints the records that are being worked on, that wait for a retry, and that are scheduled.
func showWork(a *cli.App, info *client.GroupInfo) {
	place := func(r protocol.GroupRecord) string {
		return fmt.Sprintf("%s/%d@%d, delivery %d", r.Topic, r.Partition, r.Offset, r.Attempt)
	}
	for _, w := range info.Members.Work {
		a.Infof("  %s: with %s (member %s) for %v", place(w.GroupRecord), cli.OrDash(w.Identity), w.Member,
			units.Duration(time.Duration(w.AgeMs)*time.Millisecond))
	}

	if n := info.Retries.Count; n > 0 {
		a.Infof("waiting for a retry: %d", n)
	}

	for _, r := range info.Retries.List {
		outcome := fmt.Sprintf("failed with %q", r.Reason)
		if r.Postponed && r.Reason != "" {
			outcome = fmt.Sprintf("postponed with %q", r.Reason)
		} else if r.Postponed {
			outcome = "postponed"
		}

		a.Infof("  %s: %s; again from %s", place(r.GroupRecord), outcome, cli.FormatTime(r.Due))
	}

	if n := info.Scheduled.Count; n > 0 {
		a.Infof("scheduled: %d", n)
	}

	for _, r := range info.Scheduled.List {
		overdue := ""
		if r.Postponed != "" {
			overdue = "; overdue: " + cli.Printable(r.Postponed)
		}
		a.Infof("  %d for %s/%d: due %s%s", r.ID, r.Topic, r.Partition, cli.FormatTime(r.Due), overdue)
	}
}

func showLag(a *cli.App, info *client.GroupInfo) {
	lag := info.Lag
	a.Infof("lag: %s", backlog(lag.Records, lag.Seconds))
	for i, rank := range info.RankLags {
		a.Infof("  priority %d, %s: %s", i+1, cmp.Or(rank.Rank, "other topics"), backlog(rank.Records, rank.Seconds))
	}

	if lag.Parked > 0 {
		a.Infof("dead: %d records, %d of them parked", lag.Dead, lag.Parked)
	} else if lag.Dead > 0 {
		a.Infof("dead: %d records", lag.Dead)
	}
	if lag.Incomplete {
		a.Warnf("note: these figures may be too low: you may not see all topics of the group, or there are too many")
	}

	for _, p := range info.Positions {
		if p.Blocked {
			a.Warnf("warning: a record waits in %s/%d, because it is a dead letter from a topic that the members may not "+
				"read; give them the permission consume on the topic in the record's field 'origin', "+
				"or skip it with 'group reset'", p.Topic, p.Partition)
		}
	}
}

// backlog describes waiting records, and the age of the oldest.
func backlog(records uint64, seconds float64) string {
	age := time.Duration(seconds * float64(time.Second)).Round(time.Millisecond)
	return fmt.Sprintf("%d records, the oldest is %v old", records, units.Duration(age))
}

// LagCells returns the cells for the lag of a group, its age, the members, the dead records and the troubles. A "+"
// marks a count that may be too low.
func LagCells(info *client.GroupInfo) []any {
	var lag, members, dead any = info.Lag.Records, info.Members.Count, info.Lag.Dead
	if info.Lag.Incomplete {
		lag = fmt.Sprint(lag, "+")
		dead = fmt.Sprint(dead, "+")
	}
	if info.Lag.Parked > 0 {
		dead = fmt.Sprintf("%v (%d parked)", dead, info.Lag.Parked)
	}
	if !info.Members.Known {
		members = "-"
	}
	if info.Kafka() {
		dead = "-"
	}
	return []any{lag, units.Duration(time.Duration(info.Lag.Seconds) * time.Second), members, dead, troubleCell(info)}
}

// describe lists the settings that are set.
func describe(info *client.GroupInfo) string {
	var words []string
	for v := range setting.Group.Values(&info.GroupSpec) {
		if !v.IsZero() {
			words = append(words, cli.FlagOf(v.Name)+" "+v.String())
		}
	}
	if info.Paused {
		words = append(words, "paused")
	}
	return strings.Join(words, ", ")
}
