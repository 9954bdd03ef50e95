// Package raftnode runs hashicorp/raft on this node and answers what the packages of the cluster ask it: which nodes
// belong to the configuration, how far the log is committed. It tells package leader who leads.
//
// It knows neither commands nor segments.
package raftnode
