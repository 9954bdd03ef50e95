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

	// A consumer waits for its zone at the leader, which can send it there as soon as a node is ready. A node that has
	// never reported may be in that zone.
	mayBeInRack := func(r Replica) bool { return c.isInRack(r) || !r.Known }
	waitsForZone := c.Rack != "" && slices.ContainsFunc(c.Replicas, mayBeInRack)
	if c.Leader.Ready && (waitsForZone || !c.Spread) {
		return c.Leader.ID
	}

	if id, found := c.pick(c.Replicas); found {
		return id
	}
	return c.Leader.ID
}

// IsRackReady reports whether the consumer's zone has a replica that is ready.
func (c Choice) IsRackReady() bool {
	return slices.ContainsFunc(c.Replicas, func(r Replica) bool { return r.Ready && c.isInRack(r) })
}

func (c Choice) isInRack(r Replica) bool { return c.Rack != "" && r.Zone == c.Rack }

// pick returns a candidate that is ready. The first try ignores which ones are, so that a failing node moves only its
// own partitions.
func (c Choice) pick(candidates []Replica) (id int32, found bool) {
	ready := filter(candidates, func(r Replica) bool { return r.Ready })
	if len(ready) == 0 {
		return 0, false
	}

	count := uint64(len(candidates))
	if first := candidates[c.Key%count]; first.Ready {
		return first.ID, true
	}

	turn := c.Key / count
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
