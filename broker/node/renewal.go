package node

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/protocol"
)

// lastError is the result of something that a node repeats, as one line for its status.
type lastError struct{ text atomic.Value }

func (e *lastError) set(err error) {
	text := ""
	if err != nil {
		text = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	e.text.Store(text)
}

// get returns "" after a success.
func (e *lastError) get() string {
	text, _ := e.text.Load().(string)
	return text
}

// ReportReload records the result of a reload. The node's status shows an error until a later reload succeeds.
func (n *Node) ReportReload(err error) { n.reloadErr.set(err) }

// renewalProblem says why the node's certificate will not be renewed. It returns "" if no reason is known.
func (n *Node) renewalProblem() string {
	leaf := n.identity.Leaf()
	if !n.renews() {
		// Another CA has tools of its own, which the node cannot see.
		if !identity.IsFromWaxwing(leaf) || n.options.RenewedExternally || n.options.Identity.CertFile == "" {
			return ""
		}
		return "set issuer.file or issuer.nodes; if another program renews it, set tls.renewal to external"
	}

	lastDay := ca.LastDay(leaf)
	if !lastDay.IsZero() {
		return "it was issued with the final expiry " + lastDay.Format(time.RFC3339) + "; issue one without --last-day"
	}

	// An error of an earlier renewal is void once the certificate has been replaced, by whomever.
	failure := n.renewErr.get()
	if failure != "" && time.Now().After(renew.DueAt(leaf)) {
		return failure
	}
	return n.checkErr.get()
}

// renewalLoop keeps the node's certificate and roots current until ctx ends. It idles while the certificate is from
// another CA, because the operator may replace the files at any time.
func (n *Node) renewalLoop(ctx context.Context) {
	files := n.ownFiles()
	loop := renew.Loop{Replace: n.renewCertificate, Interval: renew.WatchInterval, Wake: n.checkCA}
	loop.Due = func() (renew.Due, error) {
		if !n.renews() {
			return renew.Due{In: renew.WatchInterval}, nil
		}
		return renew.FileDue(files.Cert)
	}
	loop.ReplaceFailed = func(err error) {
		n.renewErr.set(err)
		n.log.Error("the node's certificate was not renewed; trying again; if this repeats, "+
			"fix the error before the certificate expires", "file", files.Cert, "error", err)
	}

	// An issuer answers the check by the rules of a renewal, so a failure shows long before the certificate is due.
	loop.Check = func(ctx context.Context) error {
		if !n.renews() {
			return nil
		}

		err := errors.Join(n.followCA(ctx), files.CheckWritable())
		if !isInconclusive(err) {
			n.checkErr.set(err)
		}
		return err
	}
	loop.CheckFailed = func(err error) {
		n.log.Warn("the node could not check for a new CA, and its renewal may fail too; trying again", "error", err)
	}
	loop.Run(ctx)
}

// isInconclusive reports whether the error of a check says nothing about a renewal. A check needs a quorum, but the
// renewal of a node does not.
func isInconclusive(err error) bool {
	own, ok := errors.AsType[*apierror.Error](err)
	if ok {
		return own.Code() == protocol.CodeNoQuorum
	}

	refused, ok := errors.AsType[*client.RefusedError](err)
	return ok && refused.Code == protocol.CodeNoQuorum || errors.Is(err, renew.ErrBusy)
}

// askIssuingNodes calls ask for one node after the other, until it succeeds.
func (n *Node) askIssuingNodes(ask func(client.Options) error) error {
	view := n.newestView()
	o, err := n.renewalOptions(view)
	if err != nil {
		return err
	}

	var errs []error
	for _, address := range n.issuingNodes(view) {
		o.Servers = []string{address}
		err := ask(o)
		if err == nil || errors.Is(err, renew.ErrBusy) || errors.Is(err, renew.ErrNewRoots) {
			return err
		}
		errs = append(errs, err)
	}

	return fmt.Errorf("no node has accepted the request (to add one that issues, see docs/runbooks/nodes.md): %w",
		errors.Join(errs...))
}

// newestView returns the state with all revocations and removals that are on this node's disk. A node that has started
// with an expired certificate has no leader, and so has not applied its log.
func (n *Node) newestView() *state.View {
	replica := n.store.Replica
	if !replica.Status().Ready {
		preview, err := cluster.PreviewRevocations(replica)
		if err == nil {
			return preview
		}
	}

	return replica.View()
}

// renewalOptions returns the client options, without a server, with which the node renews its certificate elsewhere.
//
// An answer can bring new roots, and so decides who is admin. Therefore the node asks no revoked node. Unless a leader
// has just confirmed its revocations, it may not know of one, so it then takes no roots at all.
func (n *Node) renewalOptions(view *state.View) (client.Options, error) {
	own := &n.options.Identity
	o := client.Options{CertFile: own.CertFile, KeyFile: own.KeyFile, AnyKeyMode: own.AnyKeyMode}
	o.DisableDiscovery = true // The node knows the voters itself.
	if n.options.Peers != nil {
		o.Dialer = n.options.Peers.Dial
	}

	var onDisk *identity.Revocations
	if a := n.authority(); a != nil && a.Valid() {
		o.CAFile = own.CAFile
	} else {
		roots, err := identity.ReadCertificates(own.CAFile)
		if err != nil {
			return o, err
		}
		o.CAPEM = identity.CertificatesPEM(roots...) // A client cannot change these.
		onDisk = new(authz.RevocationsOf(n.store.Replica.Revocations(view)))
	}

	o.VerifyIssuer = func(chain []*x509.Certificate) error { return n.identity.CheckNode(chain, onDisk) }
	return o, nil
}

// issuingNodes returns the client addresses of the nodes that may issue. The members come first, because the hosts of
// Options.IssuingNodes may all have been replaced.
func (n *Node) issuingNodes(view *state.View) (addresses []string) {
	for _, m := range view.Members() {
		if !m.Removed && !m.Standby && m.Client != "" && m.Node != n.options.ID && !n.store.Replica.IsRevoked(m.Node) {
			addresses = append(addresses, m.Client)
		}
	}

	for _, address := range n.options.IssuingNodes {
		if !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	return addresses
}
