// Package session serves one identified caller, whatever protocol it speaks. It enforces rights, quotas and limits,
// writes the audit log, and runs publishing, subscriptions and consumers. It also ends a session: when the certificate
// expires or is revoked, when the node loses its quorum, and when the disk hangs.
//
// The handlers in the packages manage and reqreply take a Caller and ask it for each decision. A front end only accepts
// connections and translates messages; broker.Session shows how. HTTPS and Kafka get an Access instead of the Caller.
package session
