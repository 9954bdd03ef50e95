package state

// subject is a part of a Machine that applies commands, such as *topicMachine. The tables of commands and of chunks
// name methods of subjects, and use this constraint to find their receivers.
type subject[S any] interface {
	// in returns the subject of this type in m. It ignores its receiver, which may be nil.
	in(m *Machine) S
}

// subjectOf returns the subject of type S in m.
func subjectOf[S subject[S]](m *Machine) S {
	var none S
	return none.in(m)
}

// in makes the machine itself the subject of the commands about the whole cluster.
func (*Machine) in(m *Machine) *Machine { return m }

// connectSubjects gives each subject its part of the next view, and the machine through which it reaches the others.
// Every new Machine needs this call, and must not be copied afterwards.
func (m *Machine) connectSubjects() {
	m.topics.topicView = &m.next.topicView
	m.topics.m = m

	m.producers.m = m

	m.transactions.transactionView = &m.next.transactionView
	m.transactions.m = m

	m.groups.groupView = &m.next.groupView
	m.groups.m = m

	m.kafkaGroups.kafkaGroupView = &m.next.kafkaGroupView
	m.kafkaGroups.m = m

	m.queues.queueView = &m.next.queueView
	m.queues.m = m

	m.schedule.scheduleView = &m.next.scheduleView
	m.schedule.m = m

	m.certificates.certificateView = &m.next.certificateView
	m.certificates.m = m

	m.members.memberView = &m.next.memberView
	m.members.m = m

	m.segments.segmentView = &m.next.segmentView
	m.segments.m = m

	m.tier.tierView = &m.next.tierView
	m.tier.m = m

	m.imports.importView = &m.next.importView
	m.imports.m = m
}
