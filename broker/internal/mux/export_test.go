package mux

import "github.com/waxwing-mq/waxwing/broker/internal/session"

// Inner returns the whole caller.
func Inner(s *Session) *session.Caller { return s.inner.Caller() }
