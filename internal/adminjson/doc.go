// Package adminjson has the JSON forms of topics, groups, nodes and the other things that administrators see. The
// command line and the HTTPS API share them. Scripts depend on them, so fields are only added.
package adminjson
