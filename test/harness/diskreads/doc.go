// Package diskreads lets a test tell reads of the disk from reads of the page cache. It works on Linux only.
//
// This package is not part of the stable API, and may change in any release.
package diskreads
