// Package field has the limits and the encodings of the fields that the commands and checkpoints of several subjects
// share.
//
// This package is not part of the stable API, and may change in any release.
package field
