package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/internal/format"
)

const (
	AuditFile         = "audit.log" // in the data folder
	AuditBytesDefault = 64 << 20
	AuditBytesMin     = 64 << 10
)

// AuditOffline records in the node's audit log what a command did while the node was stopped.
func (a *App) AuditOffline(dir, node, request, detail string, err error) {
	if format.IsIncompatible(err) { // the command has done nothing, and the folder stays as it is
		return
	}

	l := audit.New(audit.Options{Node: node, File: filepath.Join(dir, AuditFile)})
	outcome, reason := "ok", ""
	if err != nil {
		outcome, reason = "failed", err.Error()
	}

	l.Logger().Info(audit.Change, "port", audit.PortOffline, "user", Operator(), "sudo_user", os.Getenv("SUDO_USER"),
		"request", request, "resource", dir, "detail", detail, "outcome", outcome, "reason", reason)

	// With a context that has already ended, Run and RunChanges write the queued line and return.
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	auditErr := l.Run(ended)

	// The command may have failed because the node is running. Only the process that holds the data folder may write the
	// log of changes, so a failure goes only to the activity log.
	if err != nil {
		return
	}
	if auditErr = errors.Join(auditErr, l.RunChanges(ended, filepath.Join(dir, audit.ChangesDir), nil)); auditErr != nil {
		fmt.Fprintf(a.Stderr, "warning: %s is done, but missing from the audit log in %s: %v\n", request, dir, auditErr)
	}
}

// Operator is the user who runs this program.
func Operator() string {
	if u, err := user.Current(); err == nil {
		return cmp.Or(u.Username, u.Uid)
	}
	return "unknown"
}
