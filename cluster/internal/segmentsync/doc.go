// Package segmentsync copies sealed log segments between nodes.
//
// A node that is too far behind the leader's raft log gets segments: raft's snapshots are lists of them
// (SnapshotStore), the segments themselves come over links of their own (Server, client), and an install replaces the
// old ones (Installer). A Repairer fetches segments that are damaged or missing here, and compares the others.
//
// The package does not decide which segments exist (storage) or when the raft log is trimmed (cluster).
package segmentsync
