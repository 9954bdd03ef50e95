package state

// queueView is the part of a View that has the attachments of groups to queues.
type queueView struct {
	attachments attachments
}

// queueMachine applies the commands that change a queueView, and restores it from a checkpoint. The memory of
// attachments is charged to the creator of each group.
type queueMachine struct {
	*queueView
	m *Machine
}

func (*queueMachine) in(m *Machine) *queueMachine { return &m.queues }
