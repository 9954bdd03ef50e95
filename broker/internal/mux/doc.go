// Package mux lets many goroutines share one broker.Session. It is for front ends whose clients speak another protocol:
// their handlers send messages of package protocol and wait for the answers.
//
// It makes no decision of its own. Rights, limits and outcomes are those of package session. Records that wait in a
// Stream count against the identity, like the frames that a native client has not read.
package mux
