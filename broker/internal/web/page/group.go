package page

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

type groupPage struct {
	protocol.GroupInfo
	LagMax, Lost uint64
	Partitions   int // the number of all partitions; Positions keeps only those with the most lag
	Dead         *deadList
	DeadProblem  *problem // why the caller may not list the dead records
	MayPurge     bool     // the dead records
	MayManage    bool
	MayMove      bool // reset the group, or change its retries
	MaySetAside  bool

	Expired, Filtered, Removed uint64
}

// rankRow is the lag of one rank, with its age as the templates take it.
type rankRow struct {
	protocol.RankLag
	AgeMs int64
}

// RankRows returns the lag of each rank.
func (p *groupPage) RankRows() (rows []rankRow) {
	for _, lag := range p.RankLags {
		rows = append(rows, rankRow{lag, int64(lag.Seconds * 1000)})
	}
	return rows
}

// loadGroup loads the page of a group: its positions, and its dead records if the caller may consume them.
func loadGroup(req *pageRequest) (any, error) {
	answer, err := call[*protocol.ConsumerGroup](req, &protocol.GroupGet{Name: req.Query("name")})
	if err != nil {
		return nil, err
	}

	req.updateLive()
	req.frame.Title = answer.Info.Name
	p := &groupPage{GroupInfo: answer.Info, Partitions: len(answer.Info.Positions),
		MayManage: req.lacksOn(session.ManagingGroup, answer.Info.Name) == nil}

	p.MayMove = p.MayManage
	p.MaySetAside = p.MayManage

	// The totals cover all partitions, so add them up before the list is shortened.
	for _, at := range p.Positions {
		p.MayMove = p.MayMove && (p.Kafka() || req.caller.PassesOnQueue(topic.Name(at.Topic)))
		p.MaySetAside = p.MaySetAside && (p.DeadLetter == "" || req.mayCopy(at.Topic))
		p.LagMax = max(p.LagMax, at.Pending)
		p.Lost += at.Lost
		p.Expired += at.Expired
		p.Filtered += at.Filtered
		p.Removed += at.Removed
	}

	if len(p.Positions) > listRows {
		slices.SortStableFunc(p.Positions, func(a, b protocol.GroupPosition) int { return cmp.Compare(b.Pending, a.Pending) })
		p.Positions = p.Positions[:listRows]
	}

	if err := reportCount(req); err != nil {
		return nil, err
	}
	if p.Kafka() {
		return p, nil
	}

	p.MayPurge = req.mayPurge(p.Name, p.DeadLetter)
	p.DeadProblem = req.lacksOn(session.Consuming, p.Name)
	if p.DeadProblem == nil {
		p.Dead, err = listDead(req, protocol.DeadList{Group: p.Name, Max: recordRows}, req.Query("at"))
	}
	return p, err
}

// countMessages are the doneMessages that a group's page reports with the number of records.
var countMessages = map[string]string{"replay": "Replayed %s.", "purge": "Purged %s.", "retry": "Due now: %s.",
	"set-aside": "Set aside %s."}

func reportCount(req *pageRequest) error {
	message, hasCount := countMessages[req.Query("done")]
	if !hasCount {
		return nil
	}

	count, countErr := req.Int("count", 0, 0, math.MaxInt)
	readable, readableErr := req.Int("readable", 0, 0, math.MaxInt)
	req.frame.Done = fmt.Sprintf(message, plural(count, "record"))
	if readable > 0 {
		req.frame.Done += fmt.Sprintf(" Dead letters that stay readable in their topic: %s.", number(readable))
	}
	return cmp.Or(countErr, readableErr)
}

// mayPurge reports whether the caller may purge dead records of a group. deadLetterTopic is empty for parked ones.
func (req *pageRequest) mayPurge(group, deadLetterTopic string) bool {
	return req.lacksOn(session.ManagingGroup, group) == nil &&
		(deadLetterTopic == "" || req.lacksOn(session.Managing, deadLetterTopic) == nil)
}
