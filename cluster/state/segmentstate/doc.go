// Package segmentstate says which segments every replica should have, and how far deleted records are erased from them.
//
// This package is not part of the stable API, and may change in any release.
package segmentstate
