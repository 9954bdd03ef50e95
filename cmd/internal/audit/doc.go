// Package audit has the command that checks a node's log of changes.
package audit
