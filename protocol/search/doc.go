// Package search decides whether a record matches a search. The CLI, the HTTPS API and the web UI all use it, so one
// search finds the same records in each of them.
//
// A key, header or text matches both as it is stored and as Waxwing displays it, so that displayed values can be
// pasted. The package reads no records itself.
//
// This package is not part of the stable API, and may change in any release.
package search
