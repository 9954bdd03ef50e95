// Package coalesce sends a large write on a TLS connection with few system calls.
//
// crypto/tls makes one call for each record of 16 KiB, and each call may wake the receiver. A Conn lies below TLS, and
// collects the records of one write. It holds nothing back after that write, so it adds no delay and needs no timer.
package coalesce
