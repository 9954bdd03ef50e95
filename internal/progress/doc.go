// Package progress implements one rule: a transfer times out when it stops making progress, not because it is large.
//
// Conn applies the rule to the reads and writes of a connection, and WithTimeout to an operation of many steps. Neither
// enforces a minimum rate, so they are for other nodes and for buckets, not for clients or handshakes.
package progress
