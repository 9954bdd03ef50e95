// Package recovery works on the data folders of stopped nodes: it checks them, restores a snapshot or an archive into
// a new one, skips an entry that no node can apply, and turns the survivor of a cluster that lost its majority into a
// new cluster. It also reads a single topic from an archive or a snapshot, without a data folder: see TopicSource.
//
// Invariants: a folder is locked while it is used; whatever can be checked is checked before anything is written, but
// an archive is downloaded only once; and an operation that was interrupted leaves a folder on which no node starts
// until the operation is repeated.
//
// It does not talk to other nodes.
//
// This package is not part of the stable API, and may change in any release.
package recovery
