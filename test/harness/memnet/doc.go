// Package memnet is an in-memory network for tests: listeners and connections that
// block on channels only, so that they count as idle inside a testing/synctest bubble.
//
// A connection is a pair of bounded byte buffers. Write blocks when the peer's buffer is full, as on a socket;
// deadlines, Close and half-dead peers behave as net.Conn says. Network.Hold blocks one direction between two hosts:
// data waits until Release, like packets that are retransmitted until they arrive. Network.RoundTrip adds
// distance. Apart from that it is not a simulation of a network: nothing is dropped or reordered.
//
// This package is not part of the stable API, and may change in any release.
package memnet
