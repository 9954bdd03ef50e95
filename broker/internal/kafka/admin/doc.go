// Package admin answers Kafka's requests about topics, their configuration and the cluster. Changes are sent to the
// broker as native requests, so they have the same rights and the same lines in the audit log. A caller never learns
// of a topic that it may not use.
package admin
