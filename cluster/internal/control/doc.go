// Package control carries single requests between nodes: one link, one request, one answer. They are rare and small:
// the state of a node, a change of members, a full disk.
package control
