package page

import (
	"cmp"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
)

type groupPage struct {
	protocol.GroupInfo
	LagMax, Lost uint64
	Partitions   int // Positions has those with the most lag
	Dead         *deadList
	Done         string // what the caller has just confirmed
	Count        int
	MayManage    bool

	Expired, Filtered, Removed uint64
}

func loadGroup(v *visit) (any, error) {
	answer, err := call[*protocol.ConsumerGroup](v, &protocol.GroupGet{Name: v.Query("name")})
	if err != nil {
		return nil, err
	}

	v.updateLive()
	v.frame.Title = answer.Info.Name
	p := &groupPage{GroupInfo: answer.Info, Partitions: len(answer.Info.Positions),
		Done: v.Query("done"), MayManage: v.lacksOn(session.ManagingGroup, answer.Info.Name) == nil}
	for _, at := range p.Positions {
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
	if p.Count, err = v.Int("count", 0, 0, math.MaxInt); err != nil {
		return nil, err
	}
	if !p.Kafka() && v.lacksOn(session.Consuming, p.Name) == nil {
		p.Dead, err = listDead(v, protocol.DeadList{Group: p.Name, Max: recordRows}, v.Query("at"))
	}
	return p, err
}
