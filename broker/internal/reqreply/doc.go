// Package reqreply passes requests from one client to another. It knows which clients on which nodes respond to which
// topics, and gives each request to one responder that is free: the least busy of a few. Nothing is stored.
package reqreply
