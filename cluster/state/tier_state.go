package state

// tierView is the part of a View that has the tier and its writers. The Tier of a partition is in its Partition.
type tierView struct {
	tiering Tiering
	writers Writers
}

// tierMachine applies the commands that change a tierView, and restores it from a checkpoint.
type tierMachine struct {
	*tierView
	m *Machine
}

func (*tierMachine) in(m *Machine) *tierMachine { return &m.tier }
