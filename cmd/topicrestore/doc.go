// Package topicrestore brings one topic from an archive or a snapshot into a running cluster. It runs on the
// operator's machine: package recovery reads the topic, and a client sends it to the cluster as an import.
//
// A topic gets its old name only as it was just before its removal, and only if the cluster's own archive proves that
// the name has had no records since. So no offset gets a second record. Everything else is a copy under a new name.
//
// The package keeps nothing on disk. The cluster knows how far an import is, so any machine can resume it.
//
// This package is not part of the stable API, and may change in any release.
package topicrestore
