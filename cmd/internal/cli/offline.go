package cli

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/user"
	"path/filepath"

	"github.com/waxwing-mq/waxwing/internal/audit"
	"github.com/waxwing-mq/waxwing/internal/format"
)

const (
	AuditFile         = "audit.log" // in the data folder
	AuditBytesDefault = 64 << 20
	AuditBytesMin     = 64 << 10
)

// AuditOffline records in the node's audit log what a command did while the node was stopped.
func AuditOffline(dir, node, request, detail string, err error) {
	if errors.Is(err, format.ErrNewer) { // the command has done nothing, and the folder stays as it is
		return
	}
	l := audit.New(audit.Options{Node: node, File: filepath.Join(dir, AuditFile)})
	outcome, reason := "ok", ""
	if err != nil {
		outcome, reason = "failed", err.Error()
	}
	l.Logger().Info(audit.Change, "port", audit.PortOffline, "user", Operator(), "sudo_user", os.Getenv("SUDO_USER"),
		"request", request, "resource", dir, "detail", detail, "outcome", outcome, "reason", reason)
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	l.Run(ended)
	if err == nil { // else the node may be running
		l.RunChanges(ended, filepath.Join(dir, audit.ChangesDir), nil)
	}
}

// Operator is the user who runs this program.
func Operator() string {
	if u, err := user.Current(); err == nil {
		return cmp.Or(u.Username, u.Uid)
	}
	return "unknown"
}
