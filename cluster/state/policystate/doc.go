// Package policystate stores the policy document and its readmissions. Package policy knows what they mean.
//
// This package is not part of the stable API, and may change in any release.
package policystate
