// Package schedulestate indexes the records that are published later. The records themselves are in a hidden topic.
//
// This package is not part of the stable API, and may change in any release.
package schedulestate
