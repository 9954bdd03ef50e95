// Package snapshot defines the format of a backup: one stream with a node's data up to one entry of its log. It frames
// and checks chunks. The packages storage and state define their contents.
//
// A reader checks everything. Flipped bits, missing, repeated or misplaced chunks, truncation and trailing bytes are
// ErrCorrupt. A file of another kind is ErrNotSnapshot, and one of a newer version is ErrNewer. Memory is allocated
// only for bytes that have arrived.
//
// A snapshot is neither signed nor encrypted. Anyone who can write the file can also correct its checksums. Package
// archive has an envelope that does both.
//
// This package is not part of the stable API, and may change in any release.
package snapshot
