package node

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// This file lets a node's certificate outlive a wrong clock (docs/internals/identity.md).

const (
	clockAdvice    = "set the clock if it is wrong, or else renew or replace the certificate (docs/runbooks/clocks.md)"
	waitingText    = "the node waits until its certificate is valid; " + clockAdvice
	remindInterval = time.Minute // between two log lines of a node that waits
)

// awaitCertificate waits until the node's certificate is valid, or can be renewed. A service manager would not restart
// a node that exits over its files, although NTP may set the clock a moment later.
func (n *Node) awaitCertificate(ctx context.Context) error {
	var logged time.Time
	for range tick.NowAndEvery(ctx, tick.StepInterval) {
		renews := n.renews()
		err := n.identity.CheckPeriod(renews)
		if err == nil {
			return nil
		}

		if renews {
			done, fallBackErr := n.fallBack(ctx)
			if done {
				continue
			}
			err = errors.Join(err, fallBackErr)
		}

		if time.Since(logged) >= remindInterval {
			n.log.Error(waitingText, "error", err)
			logged = time.Now()
		}
	}
	return fmt.Errorf("wait for a valid certificate: %w", context.Cause(ctx))
}

// fallBack returns to the previous certificate if the present one is not valid now, and the previous one is. If neither
// is valid, it prefers one that can be renewed.
func (n *Node) fallBack(ctx context.Context) (done bool, err error) {
	files := n.ownFiles()
	present, err := identity.ReadCertificates(files.Cert)
	if err != nil || renew.ValidAt(present[0], time.Now()) {
		return false, err
	}

	renewable := func(chain []*x509.Certificate) bool {
		_, err := n.identity.Renewable(chain)
		return err == nil
	}

	done, err = files.FallBack(func(previous []*x509.Certificate) bool {
		// If the majority has another time, the present certificate may well work.
		if n.store != nil && n.store.Replica.CheckClock(ctx) != nil {
			return false
		}
		return renewable(previous) && (renew.ValidAt(previous[0], time.Now()) || !renewable(present))
	})
	if !done {
		return false, err
	}

	n.log.Warn("the node's certificate is not valid now, so it uses the previous one again; a clock is or was wrong; "+
		"check the clocks of all nodes",
		"file", files.Cert, "from", present[0].NotBefore, "until", present[0].NotAfter)
	return true, errors.Join(err, n.identity.Reload())
}

// prepareRenewal falls back if that makes a renewal needless. Otherwise it keeps the present pair as the previous one.
// An error is only logged, because it must not let the certificate expire.
func (n *Node) prepareRenewal(ctx context.Context) (fellBack bool) {
	fellBack, err := n.fallBack(ctx)
	if !fellBack {
		err = errors.Join(err, n.keepPrevious())
	}
	if err != nil {
		n.log.Warn("the node may have no previous certificate to fall back on; check the file", "file",
			n.ownFiles().PreviousFile(), "error", err)
	}
	return fellBack
}

// keepPrevious copies the present pair, unless the previous one may be the only one from the right time.
func (n *Node) keepPrevious() error {
	files := n.ownFiles()
	if previous, err := identity.ReadCertificates(files.PreviousFile()); err == nil {
		now := time.Now()
		present := n.identity.Leaf()
		onlyValid := renew.ValidAt(previous[0], now) && !renew.ValidAt(present, now)

		// The present pair may have been signed after the clock went back. A node alone cannot tell which time was right.
		wentBack := previous[0].NotBefore.After(now) && previous[0].NotBefore.After(present.NotBefore)
		alone := n.options.Peers == nil || n.store.Replica.Status().Leader == ""
		if onlyValid || wentBack && alone {
			return nil
		}
	}
	return files.Combine(files.PreviousFile())
}

func (n *Node) ownFiles() renew.Files {
	return renew.Files{Cert: n.options.Identity.CertFile, Key: n.options.Identity.KeyFile}
}

// renewAtStart renews a certificate that is due, before the node opens links. If the certificate is valid, a node of a
// cluster leaves that to the background, where it can compare its clock with nodes that start at the same time.
func (n *Node) renewAtStart(ctx context.Context) error {
	if !n.renews() || n.options.Peers != nil && n.certificateError() == nil {
		return nil
	}

	// The background tries again, so a failure is fatal only if the node cannot work until an operator acts.
	file := n.options.Identity.CertFile
	_, err := renew.IfDue(ctx, file, n.renewCertificate)
	if err != nil && !timeMayCure(err) && time.Now().After(n.identity.Leaf().NotAfter) {
		return optionsError{fmt.Errorf("renew the expired certificate %s: %w", file, err)}
	}
	return nil
}

// timeMayCure reports whether a renewal that has failed may work, or be needless, later or with another clock.
func timeMayCure(err error) bool {
	if fail := apierror.As(err); fail != nil {
		return fail.Code() == protocol.CodeNoQuorum || fail.Code() == protocol.CodeExpired ||
			fail.Code() == protocol.CodeDenied // its last day has passed
	}
	return errors.Is(err, renew.ErrBusy) || errors.Is(err, renew.ErrClock)
}
