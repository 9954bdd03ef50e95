// Package position parses the start position of a reader, as it is written on the command line and in the HTTPS API.
//
// This package is not part of the stable API, and may change in any release.
package position
