package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/internal/audit"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// auditFlushTimeout is how long a node that stops waits until the last lines are written.
const auditFlushTimeout = 2 * time.Second

// auditLog is the audit log of a running node. Without one, everything in it is nil.
type auditLog struct {
	log    *audit.Log
	logger *slog.Logger
	cancel context.CancelFunc
	done   chan struct{}
}

// startAudit starts the goroutine that writes the audit log.
func startAudit(o *audit.Options, node string, log *slog.Logger, registry *prometheus.Registry) auditLog {
	if o == nil {
		return auditLog{}
	}
	full := *o
	full.Node, full.Logger, full.Registerer = node, log, registry
	a := auditLog{log: audit.New(full), done: make(chan struct{})}
	a.logger = a.log.Logger()
	var ctx context.Context
	ctx, a.cancel = context.WithCancel(context.Background())
	go func() {
		defer close(a.done)
		if err := a.log.Run(ctx); err != nil {
			log.Error("audit log", "error", err)
		}
	}()
	return a
}

// stop writes the queued lines. A disk that hangs does not keep the node from stopping.
func (a *auditLog) stop() {
	if a.log == nil {
		return
	}
	a.cancel()
	tick.Await(a.done, auditFlushTimeout)
}
