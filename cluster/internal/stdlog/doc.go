// Package stdlog gives the standard logger back to the program.
//
// raft-wal imports etcd's capnslog, whose init function redirects the logger of package log to itself. That would
// change the output of every program that imports a broker, such as a test that uses waxwingtest.
package stdlog
