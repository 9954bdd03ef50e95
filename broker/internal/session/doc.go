// Package session serves one identified caller, whatever protocol it speaks. It enforces rights (permissions),
// backpressure, quotas and limits, writes the audit log, and runs publishing, subscriptions and consumers. It also ends
// a session: when the certificate expires or is revoked, when the node loses its quorum, and when the disk hangs.
//
// Its state has three levels:
//
//	Node                  everything that the callers of one broker share
//	  Account             one identity: quotas and memory budgets, for all its connections together
//	    Caller            one connection, with its streams: subscriptions, consumers and responders
//
// A front end is the code of one protocol: native, HTTPS or Kafka. It only accepts connections and translates messages;
// broker.Session shows how. HTTPS and Kafka get an Access instead of the Caller. The handlers in the packages manage,
// reqreply and kafkasession work with the Caller, and ask it for each decision.
//
// Every node authorises requests against its own copy of the policy, which may be behind. So a command carries the
// cluster.AuthVersion under which it was allowed. If the leader has a newer version, it refuses the command as stale,
// and this node catches up and authorises the request again.
package session
