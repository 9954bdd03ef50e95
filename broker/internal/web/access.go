package web

import (
	"cmp"
	"fmt"
	"net/http"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/policy"
)

// access says who may read a page.
type access uint8

const (
	observers       access = iota // clients with the right observe or admin
	observersOrSelf               // also this node itself
)

// guard wraps a page so that only callers with access reach it.
func (s *Server) guard(need access, page http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		peer, err := s.options.Identity.Peer(*r.TLS)
		if err != nil {
			s.refuse(w, r, &peer, err.Error())
			return
		}
		if peer.Role != identity.RoleBroker && !s.options.Monitors.Known() {
			http.Error(w, "the node is starting, and does not know the policy yet; its own certificate may ask for /livez "+
				"and /readyz", http.StatusServiceUnavailable)
			return
		}
		if reason := s.denied(need, peer); reason != "" {
			s.refuse(w, r, &peer, reason)
			return
		}
		page(w, r)
	}
}

// denied says why peer may not see the page, or "".
func (s *Server) denied(need access, peer identity.Peer) string {
	if peer.Role == identity.RoleBroker {
		if need == observersOrSelf && peer.Node == s.options.NodeID {
			return ""
		}
		return "a node's own certificate may ask for /livez and /readyz only"
	}
	return s.options.Monitors.Denied(&peer)
}

// refuse answers 403 and logs it.
func (s *Server) refuse(w http.ResponseWriter, r *http.Request, peer *identity.Peer, reason string) {
	who := identity.Printable(cmp.Or(string(peer.Principal), "unknown"), 256)
	list := append([]any{"port", "https", "remote", r.RemoteAddr}, peer.Who()...)
	list = append(list, "verb", policy.Observe.String(), "resource", r.URL.Path, "decision", "deny", "reason", reason)
	s.options.Audit.Info("denied", list...)
	s.refused.warn(s.options.Logger, "https request denied", "identity", who, "path", identity.Printable(r.URL.Path,
		256), "remote", r.RemoteAddr, "reason", identity.Printable(reason, 512))
	http.Error(w, fmt.Sprintf("denied: %s: %s", who, identity.Printable(reason, 512)), http.StatusForbidden)
}
