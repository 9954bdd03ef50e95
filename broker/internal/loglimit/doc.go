// Package loglimit keeps clients from filling a node's own log. It only decides whether a line may be written; the
// audit log has limits of its own.
package loglimit
