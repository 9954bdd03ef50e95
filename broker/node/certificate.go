package node

import (
	"cmp"
	"context"
	"errors"

	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/issuer"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// startRenewal starts the issuer, and keeps the node's certificate current. It runs before peer links are opened: an
// issuing node renews its certificate here if it must. Other nodes wait for an issuing one in the background.
func (n *Node) startRenewal(ctx, background context.Context) error {
	file := n.options.Identity.CertFile
	if n.options.Issuer != nil {
		n.issuer = issuer.New(issuer.Options{Config: n.issuing.Load, Identity: n.identity, Replica: n.store.Replica,
			Authority: n.authority, Logger: n.log, Audit: n.audit.logger, Registerer: n.registry,
			OIDC:          n.options.OIDC,
			ChangesPerDay: cmp.Or(n.options.Limits, DefaultLimits()).ChangesPerDay})

		// This comes second, because other goroutines take it as the sign that n.issuer is set.
		n.issuing.Store(&issuer.Config{CA: n.options.Issuer, Hosts: n.options.IssuerHosts})
		n.run("issuer", func() error { return n.issuer.Run(background) })

		if err := n.renewAtStart(ctx); err != nil {
			return err
		}
	}

	if n.options.renews() {
		n.checkCA = make(chan struct{}, 1)
		n.work.Go(func() { n.renewalLoop(background) })
	}

	if problem := n.renewalProblem(); problem != "" {
		n.log.Warn("nothing renews the node's certificate", "file", file, "advice", problem)
	}
	return nil
}

// SetIssuer replaces Options.Issuer and Options.IssuerHosts. If the CA is a new one, the node then renews its
// certificate. Whether a node issues at all cannot change.
func (n *Node) SetIssuer(authority *ca.Authority, hosts ca.Hosts) error {
	old := n.issuing.Load()
	if (authority == nil) != (old == nil) {
		return errors.New("issuer.file was added or removed, which needs a restart")
	}

	if authority != nil {
		n.issuing.Store(&issuer.Config{CA: authority, Hosts: hosts})
		if !authority.Issuer().Equal(old.CA.Issuer()) {
			n.log.Info("the issuing CA has changed", "ca", authority.Issuer().Subject.String())
		}
	}

	tick.Wake(n.checkCA)
	return nil
}

// Issuer returns the CA from which the node issues, or nil.
func (n *Node) Issuer() *ca.Authority {
	if config := n.issuing.Load(); config != nil {
		return config.CA
	}
	return nil
}

// withCA adds the node's certificate and its CAs to info.
func (n *Node) withCA(info cluster.NodeInfo) cluster.NodeInfo {
	leaf := n.identity.Leaf()
	info.CertSerial = identity.SerialText(leaf.SerialNumber)
	info.CertIssuer = leaf.Issuer.String()
	if root := n.identity.Root(); root != nil {
		info.CertRoot = root.Subject.String()
	}
	if config := n.issuing.Load(); config != nil {
		info.IssuingCA = config.CA.Issuer().Subject.String()
		info.IssuerHosts = config.Allowed(leaf)
		info.CAHosts = config.CA.Hosts()
		info.OldCAInUse = n.issuer.OldCAInUse()
	}

	info.NeedsIssuer = n.renews() && n.options.Issuer == nil
	info.RenewalError = n.renewalProblem()
	info.ReloadError = n.reloadErr.get()
	info.CRLProblems = n.identity.ListProblems()
	info.OIDCProblems = n.oidcProblems()
	info.PolicyWarning = n.policyWarning.get()
	if server := n.serving.Load(); server != nil {
		info.LimitedGroups = server.LimitedGroups()
	}
	return info
}

// oidcProblems may be called before the issuer exists.
func (n *Node) oidcProblems() []string {
	if n.issuing.Load() == nil {
		return nil
	}
	return n.issuer.OIDCProblems()
}

func (o *Options) renews() bool {
	return o.Identity.CertFile != "" && !o.RenewedExternally && (o.Issuer != nil || len(o.IssuingNodes) > 0)
}

// renews reports whether the node may write its certificate, key and CA files now. Those of another CA belong to that
// CA's tools, whatever the options say.
func (n *Node) renews() bool { return n.options.renews() && identity.IsFromWaxwing(n.identity.Leaf()) }

// renewCertificate replaces the node's certificate and key, and puts them in use.
func (n *Node) renewCertificate(ctx context.Context) error {
	fellBack := n.prepareRenewal(ctx)
	if fellBack {
		return nil
	}

	var err error
	if n.issuer != nil {
		err = n.atOwnIssuer(ctx).Renew()
	} else {
		err = n.askIssuingNodes(func(o client.Options) error { return client.Renew(ctx, o) })
	}

	if errors.Is(err, renew.ErrNewRoots) { // The certificate is new. followCA stores the roots once there is a leader.
		err = nil
	}
	return n.afterRenewal(err == nil, err)
}

// followCA stores the current roots, and renews the node's certificate if there is a new CA.
func (n *Node) followCA(ctx context.Context) error {
	if n.issuer != nil {
		return n.afterRenewal(n.atOwnIssuer(ctx).Check())
	}

	renewed := false
	err := n.askIssuingNodes(func(o client.Options) (err error) {
		renewed, err = client.CheckCA(ctx, o)
		return err
	})
	if errors.Is(err, renew.ErrNewRoots) {
		err = authz.ErrNoQuorum
	}
	return n.afterRenewal(renewed, err)
}

func (n *Node) afterRenewal(renewed bool, err error) error {
	if renewed {
		n.renewErr.set(nil)
		n.checkErr.set(nil)
		n.log.Info("the node's certificate was renewed", "file", n.options.Identity.CertFile)
	}
	return cmp.Or(err, n.identity.Reload()) // one of the files may have changed despite an error
}

// atOwnIssuer returns a holder that renews the node's certificate at the node's own issuer, without a connection.
func (n *Node) atOwnIssuer(ctx context.Context) *renew.Holder {
	own := &n.options.Identity
	return &renew.Holder{Files: n.ownFiles(), CAFile: own.CAFile,
		Ask: func(m *protocol.CertRequest) (*protocol.CertIssued, error) {
			chain, err := identity.ReadCertificates(own.CertFile)
			if err != nil {
				return nil, err
			}
			answer, fail := n.issuer.RenewOwn(ctx, chain, m)
			if fail != nil {
				return nil, fail
			}
			return answer, nil
		}}
}

// authority returns the policy and the revocation list in force; nil before clients are served.
func (n *Node) authority() *authz.Authority {
	if b := n.serving.Load(); b != nil && b.Authority().Begun() {
		return b.Authority()
	}
	return nil
}
