// Package group coordinates consumer groups. The leader of the cluster has one coordinator for each group that has
// members. It leases records to the members, and proposes what they settle to the log. Members are connected to any
// node: those of other nodes are registered over a link from their node to the leader.
//
// The leases of members are in the leader's memory only. After an election the members register with the new leader,
// and say which records they hold. A member that loses its connection keeps its records for protocol.RejoinTime.
//
// A member gets as many records as its program works on at once, and more only if it is fast (pace.go). Records that
// it does not start soon are recalled, so that other members can take them.
//
// A member can detach leases. They then belong to its identity, which can settle them on any connection. Nobody would
// register them after an election, so they are in the replicated state.
package group
