// Package leader is the one source for "who leads?" on a node: a value that announces its changes. Package raftnode
// sets it when raft changes its state; everything else reads it or waits for it, and nothing polls.
//
// The value is what this node believes. A leader that is cut off still counts as one until raft steps down; package
// readindex asks a majority.
//
// This package is not part of the stable API, and may change in any release.
package leader
