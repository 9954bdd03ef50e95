// Package importstate has the progress of the topics that are being restored. Package groupstate has the positions of
// their groups.
//
// This package is not part of the stable API, and may change in any release.
package importstate
