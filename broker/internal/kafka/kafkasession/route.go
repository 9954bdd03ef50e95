package kafkasession

import "github.com/waxwing-mq/waxwing/cluster/state/topicstate"

// Router decides which parts of a Fetch this node serves.
type Router interface {
	// Refresh is called before each attempt to read, because the cluster may change while a fetch waits.
	Refresh()

	// Route is called for each part that exists and that the caller may read. Its Low, End and Stable are set,
	// unless the whole fetch has failed.
	Route(t *topicstate.Topic, p *FetchPart) Route
}

// Route is the decision about one part. The zero value serves it.
type Route struct {
	Action Action
	Broker int32
}

// Action says what becomes of a part, and what Route.Broker means.
type Action uint8

// The actions.
const (
	Serve           Action = iota
	ServeAsFollower        // If reading fails, the client should return to the leader, Broker.
	Redirect               // The client should read from the replica Broker.
	Refuse                 // The client should return to the leader, Broker, which is negative if it is not known.
)

// leaves reports whether the client is sent away without records.
func (r Route) leaves() bool { return r.Action == Redirect || r.Action == Refuse }

// routeFailed finds the way back to the leader after the whole fetch has failed, because a limit may be full only here.
func (f *fetching) routeFailed() {
	if f.Router == nil {
		return
	}

	f.Router.Refresh()
	for i := range f.Parts {
		p := &f.Parts[i]
		t, fail := readableTopic(f.caller, f.right, p.Topic)
		if fail != nil || uint64(p.Partition) >= uint64(len(t.Partitions)) {
			continue
		}

		if route := f.Router.Route(t, p); route.Action != Redirect {
			p.Route = route
		}
	}
}
