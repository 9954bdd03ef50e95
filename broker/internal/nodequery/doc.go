// Package nodequery asks the other nodes about their clients, and answers their questions. Admins see the connections
// and the traffic of all nodes through it, and are warned if they revoke an identity that no node has seen. It also
// sends this node's reports: what identities have used of their quotas, and whether Kafka's consumers may read here.
//
// It shares the links of package reqreply. A node without a link, or with a congested one, misses reports. If that
// lasts for most of a second, the node is listed as silent. Nothing is stored.
package nodequery
