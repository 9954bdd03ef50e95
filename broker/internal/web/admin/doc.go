// Package admin has the management calls of the HTTPS API: what the command line can do with a running broker.
//
// Each handler sends the messages that the Go client would send, so the same rights apply, and the audit log has the
// same lines. Answers are the structs of package protocol. Reads show every change that was acknowledged before them.
package admin
