package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/authority"
	"github.com/waxwing-mq/waxwing/broker/internal/issuer"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/renew"
)

// startRenewal starts the issuer, and keeps the node's certificate current. It runs before peer links are opened: an
// issuing node renews its certificate here if that is due. Other nodes wait for an issuing one in the background.
func (n *Node) startRenewal(ctx, background context.Context) error {
	file := n.options.Identity.CertFile
	if n.options.Issuer != nil {
		n.issuer = issuer.New(issuer.Options{CA: n.options.Issuer, Identity: n.identity, Replica: n.store.Replica,
			Authority: n.authority, Logger: n.log, Audit: n.audit.logger, Registerer: n.registry})
		n.run("issuer", func() error { return n.issuer.Run(background) })
		_, err := renew.IfDue(ctx, file, n.renewCertificate)
		if err != nil && !errors.Is(err, renew.ErrBusy) && n.certificateError() != nil {
			return optionsError{fmt.Errorf("renew the expired certificate %s: %w", file, err)}
		}
	}
	if n.options.renews() {
		n.work.Go(func() {
			renew.Run(background, file, n.renewCertificate, func(err error) {
				n.log.Error("the node's certificate was not renewed; trying again", "file", file, "error", err)
			})
		})
	}
	return nil
}

func (o *Options) renews() bool {
	return o.Identity.CertFile != "" && (o.Issuer != nil || len(o.IssuingNodes) > 0)
}

// renewCertificate replaces the node's certificate and key, and puts them in use.
func (n *Node) renewCertificate(ctx context.Context) error {
	replace := n.askIssuingNodes
	if n.issuer != nil {
		replace = n.askOwnIssuer
	}
	if err := replace(ctx); err != nil {
		return err
	}
	n.log.Info("the node's certificate was renewed", "file", n.options.Identity.CertFile)
	return n.identity.Reload()
}

func (n *Node) askOwnIssuer(ctx context.Context) error {
	files := renew.Files{Cert: n.options.Identity.CertFile, Key: n.options.Identity.KeyFile}
	chain, err := identity.ReadCertificates(files.Cert)
	if err != nil {
		return err
	}
	return files.Renew(func(csr []byte) ([]byte, error) { return n.issuer.RenewOwn(ctx, chain, csr) })
}

func (n *Node) askIssuingNodes(ctx context.Context) error {
	own := &n.options.Identity
	o := client.Options{Servers: n.options.IssuingNodes, CertFile: own.CertFile, KeyFile: own.KeyFile,
		CAFile: own.CAFile, AnyKeyMode: own.AnyKeyMode}
	if n.options.Peers != nil {
		o.Dialer = n.options.Peers.Dial
	}
	return client.Renew(ctx, o)
}

// authority returns the policy and the revocation list in force; nil before clients are served.
func (n *Node) authority() *authority.Authority {
	if b := n.serving.Load(); b != nil {
		return b.Authority()
	}
	return nil
}
