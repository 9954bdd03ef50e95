// Package quota measures what the quotas of the policy limit: the traffic of an identity, and the stored bytes of
// topics.
//
// It starts no goroutines and makes nobody wait. Package session does the waiting, and package reqreply tells the other
// nodes what was published here. docs/internals/resources.md has the reasons.
package quota
