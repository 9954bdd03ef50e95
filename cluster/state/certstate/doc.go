// Package certstate has the issued certificates, the enrolment tokens and the revocation list. All its data is in its
// view.
//
// This package is not part of the stable API, and may change in any release.
package certstate
