package web

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
)

// routes returns the router for the table of calls, with the endpoints for metrics and health added.
func (s *Server) routes() http.Handler {
	metrics := promhttp.HandlerFor(s.options.Gatherer, promhttp.HandlerOpts{MaxRequestsInFlight: 4})
	routes := api.NewRouter(Calls(), sessionOf)
	routes.HandleFunc("GET /metrics", s.guard(observers, metrics.ServeHTTP))
	routes.HandleFunc("GET /livez", s.guard(observersOrSelf, live))
	routes.HandleFunc("GET /readyz", s.guard(observersOrSelf, s.ready))
	return routes
}

// live only says that the process answers. It does not look at other nodes: a node that waits for a leader must not be
// restarted.
func live(w http.ResponseWriter, _ *http.Request) {
	fmt.Fprintln(w, "ok")
}

// ready runs every readiness check. It lists their results if one fails, or if the query has the parameter verbose.
func (s *Server) ready(w http.ResponseWriter, r *http.Request) {
	var text strings.Builder
	failed := 0
	for _, c := range s.options.Checks {
		if err := c.Func(r.Context()); err != nil {
			failed++
			fmt.Fprintf(&text, "[-] %s: %v\n", c.Name, err)
			continue
		}
		fmt.Fprintf(&text, "[+] %s\n", c.Name)
	}

	if failed > 0 {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	if failed > 0 || r.URL.Query().Has("verbose") {
		fmt.Fprint(w, text.String())
	}
	if failed == 0 {
		fmt.Fprintln(w, "ok")
	}
}
