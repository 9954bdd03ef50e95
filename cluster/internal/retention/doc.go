// Package retention bounds what a node keeps: it starts new segments (Rotator), applies the limits of topics
// (Retention), and trims the raft log when segments are sealed (LogTrimmer).
//
// What all nodes must do at the same entry is proposed by the leader. Each node trims its raft log by itself.
package retention
