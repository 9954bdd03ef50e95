package web

import (
	"log/slog"
	"net/http"
	"regexp"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/guard"
)

// handlerBoundary replaces the recovery of net/http, which continues after any panic. Continuing is safe while a
// handler only translates messages. But handlers also call into sessions and storage, where a panic must stop the node.
var handlerBoundary = guard.Boundary{
	Decoder: guard.HTTP,
	Abort:   http.ErrAbortHandler,
	Stateless: []string{"broker/internal/web", "broker/internal/apierror.", "protocol", "internal/codec.",
		"protocol/position.", "protocol/recordjson.", "protocol/setting.", "internal/units."},
}

// handleGuarded aborts the response after a panic. It sends no refusal, because the request may have taken effect.
func (s *Server) handleGuarded(w http.ResponseWriter, r *http.Request) {
	err := handlerBoundary.Run(func() error {
		s.handle(w, r)
		return nil
	})
	if err != nil {
		panic(http.ErrAbortHandler)
	}
}

// recoveredByHTTP matches the line that net/http logs after a panic in its own request parser. The two groups are the
// panic's value and its stack.
var recoveredByHTTP = regexp.MustCompile(`(?s)^http2?: panic serving \S*: ([^\n]*)\n(.*)`)

// errorLog receives the log lines of net/http. It reports panics, and logs everything else at the level debug, because
// any client can cause such lines.
type errorLog struct{ logger *slog.Logger }

func (l errorLog) Write(message []byte) (int, error) {
	text := strings.TrimSpace(string(message))

	if match := recoveredByHTTP.FindStringSubmatch(text); match != nil {
		_ = guard.Report(guard.HTTP, match[1], match[2]) // net/http closes the connection.
	} else {
		l.logger.Debug(text)
	}
	return len(message), nil
}
