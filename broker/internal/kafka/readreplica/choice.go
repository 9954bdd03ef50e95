package readreplica

import "slices"

// Replica is a node that Metadata lists for a partition.
type Replica struct {
	Status
	ID int32 // its number as a Kafka broker
}

// Choice is the question where one consumer should read one partition.
type Choice struct {
	Leader   Replica   // the partition's leader in Metadata
	Replicas []Replica // by ID, so that each leader chooses alike
	Rack     string    // the consumer's client.rack, if any
	Spread   bool      // see Settings
	Key      uint64    // Consecutive keys go to the nodes in turn.
}

// Choose returns the ID of a replica that is ready, or else that of the leader. Equal choices have equal results.
func (c Choice) Choose() int32 {
	if !c.Spread && c.Leader.Ready && c.isInRack(c.Leader) {
		return c.Leader.ID
	}
	if id, found := c.pick(filter(c.Replicas, c.isInRack)); found {
		return id
	}

	if c.Leader.Ready && !c.spreadsOverAll() {
		return c.Leader.ID
	}

	if id, found := c.pick(c.Replicas); found {
		return id
	}
	return c.Leader.ID
}

// spreadsOverAll reports whether the consumer is spread without regard to zones. If its zone has a replica, it waits at
// the leader, which can send it there as soon as that is ready. A node that has never reported may be in the zone.
func (c Choice) spreadsOverAll() bool {
	mayBeInRack := func(r Replica) bool { return c.isInRack(r) || !r.Known }
	return c.Spread && (c.Rack == "" || !slices.ContainsFunc(c.Replicas, mayBeInRack))
}

// ShouldLeave reports whether a consumer has come to a follower in place of a node that is ready again. It ignores
// Leader, and does not compare one substitute with another, on which the nodes are more likely to disagree.
func (c Choice) ShouldLeave(follower Replica) bool {
	candidates := filter(c.Replicas, c.isInRack)
	if !c.isInRack(follower) && slices.ContainsFunc(candidates, isReady) {
		return true
	}

	if c.spreadsOverAll() {
		candidates = c.Replicas
	}
	if !c.Spread || len(candidates) == 0 {
		return false
	}

	first := c.first(candidates)
	return first.Ready && first.ID != follower.ID
}

func isReady(r Replica) bool { return r.Ready }

// first returns the candidate that gets the partition while all are ready.
func (c Choice) first(candidates []Replica) Replica { return candidates[c.Key%uint64(len(candidates))] }

func (c Choice) isInRack(r Replica) bool { return c.Rack != "" && r.Zone == c.Rack }

// pick returns a candidate that is ready. The first try ignores which ones are, so that a failing node moves only its
// own partitions.
func (c Choice) pick(candidates []Replica) (id int32, found bool) {
	ready := filter(candidates, isReady)
	if len(ready) == 0 {
		return 0, false
	}

	if first := c.first(candidates); first.Ready {
		return first.ID, true
	}

	turn := c.Key / uint64(len(candidates))
	return ready[turn%uint64(len(ready))].ID, true
}

func filter(replicas []Replica, keep func(Replica) bool) (kept []Replica) {
	for _, r := range replicas {
		if keep(r) {
			kept = append(kept, r)
		}
	}
	return kept
}
