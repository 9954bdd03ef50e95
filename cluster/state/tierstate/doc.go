// Package tierstate describes the records that only the bucket has, the snapshots for its garbage collection, and who
// writes there. A partition's Tier is stored in package topicstate, and the objects are the business of package tier.
//
// This package is not part of the stable API, and may change in any release.
package tierstate
