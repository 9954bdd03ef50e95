package doctor

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/tlstrace"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// settings checks that the flags, the environment and the context name a server and a certificate.
func (e *examination) settings(context.Context) (string, *problem) {
	o, err := e.a.ClientOptions()
	if err != nil {
		what, next, _ := strings.Cut(err.Error(), ": ") // the error has the form "problem: advice"
		return "", &problem{what, cmp.Or(next, "check the settings: waxwing context show")}
	}
	e.options = o
	if o.Provider != nil {
		return fmt.Sprintf("server %s, certificate from %v", strings.Join(o.Servers, ", "), o.Provider), nil
	}
	return "server " + strings.Join(o.Servers, ", ") + ", certificate " + cmp.Or(o.CertFile, "not from a file"), nil
}

// certificate loads the client's certificate, and finds the mistakes that show without a broker. A failed handshake
// would say less about them.
func (e *examination) certificate(context.Context) (string, *problem) {
	source, err := identity.OpenClient(e.options.Identity())
	if err != nil && e.options.Provider != nil {
		what, next, _ := strings.Cut(err.Error(), "; ") // the error has the form "problem; advice"
		return "", &problem{what, cmp.Or(next, "check the agent's log")}
	}
	if err != nil {
		return "", fileProblem(err)
	}

	e.source = source
	leaf := source.Leaf()
	now := time.Now()
	switch {
	case now.After(leaf.NotAfter):
		return "", &problem{"your certificate expired at " + leaf.NotAfter.UTC().Format(time.RFC3339),
			"renew it at its CA; for Waxwing's own CA: waxwing cert renew " + e.options.CertFile}
	case now.Before(leaf.NotBefore):
		return "", &problem{fmt.Sprintf("your certificate is only valid from %s on, but the clock of this machine shows %s",
			leaf.NotBefore.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339)), "check the clock of this machine"}
	case leaf.IsCA:
		return "", &problem{"your certificate is that of a certificate authority", "use one that the authority issued to you"}
	case !slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageClientAuth):
		return "", &problem{"your certificate cannot be used by clients, because it lacks the extended key usage clientAuth",
			"get one with the usage clientAuth"}
	}

	return fmt.Sprintf("%s, valid until %s", cmp.Or(string(source.Principal()), leaf.Subject.String()),
		leaf.NotAfter.UTC().Format(time.RFC3339)), nil
}

// fileProblem explains why certificate, key or CA file cannot be used.
func fileProblem(err error) *problem {
	what := err.Error()
	switch {
	case errors.Is(err, os.ErrNotExist):
		return &problem{what, "correct the file name; 'waxwing context show' prints where it comes from"}
	case errors.Is(err, os.ErrPermission):
		return &problem{what, "give this user permission to read the file"}
	case strings.Contains(what, "chmod"):
		return &problem{what, "make the key readable only by its owner: chmod 600"}
	case strings.Contains(what, "is not the key of"):
		return &problem{what, "use the key that was created with this certificate"}
	}

	return &problem{what, "get the file again from its issuer; 'waxwing cert inspect' shows the content of a certificate"}
}

// resolve looks up the addresses of a server.
func (e *examination) resolve(ctx context.Context) (string, *problem) {
	address := e.server
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host = strings.Trim(address, "[]")
		port = cli.ClientPort
	}

	e.host, e.address = host, net.JoinHostPort(host, port)
	if _, err := net.DefaultResolver.LookupPort(ctx, "tcp", port); err != nil {
		return "", &problem{fmt.Sprintf("%q has no port: %v", address, err), "write HOST:PORT; clients use port " +
			cli.ClientPort}
	}

	list, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return "", &problem{err.Error(), "check the name " + host + ", or use an address"}
	}

	e.addresses = addressesOf(host, port, list)
	return fmt.Sprintf("%s is %s", e.address, strings.Join(list, ", ")), nil
}

// addressesOf returns an address for each machine behind a name. A machine often has an IP address of each version,
// and one is enough for a client. So only the version of the first counts, which the resolver prefers.
func addressesOf(host, port string, ips []string) (addresses []string) {
	for _, ip := range ips {
		address := net.JoinHostPort(ip, port)
		sameVersion := strings.Contains(ip, ":") == strings.Contains(ips[0], ":")
		if sameVersion && !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}

	if len(addresses) < 2 {
		return []string{net.JoinHostPort(host, port)} // with the name, the dialer tries both versions
	}
	return addresses
}

func (e *examination) connect(ctx context.Context) (string, *problem) {
	conn, err := e.tcp(ctx)
	if err != nil {
		next := "check the address, and whether a firewall lets connections through"
		if errors.Is(err, syscall.ECONNREFUSED) {
			next = "start the broker, or check the port: clients use " + cli.ClientPort
		}
		return "", &problem{err.Error(), next}
	}
	defer conn.Close()
	return "connected to " + conn.RemoteAddr().String(), nil
}

func (e *examination) tcp(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, e.options.DialTimeout)
	defer cancel()
	return new(net.Dialer).DialContext(ctx, "tcp", e.address)
}

// handshake does only the TLS handshake, so that its failures can be told from a refusal by the broker.
func (e *examination) handshake(ctx context.Context) (string, *problem) {
	conn, err := e.tcp(ctx)
	if err != nil {
		return "", &problem{err.Error(), "try again: the broker was there a moment ago"}
	}

	ctx, cancel := context.WithTimeout(ctx, e.options.DialTimeout)
	defer cancel()

	// ErrFIPS means that the handshake has succeeded, and only its recording cannot be decoded.
	c, err := tlstrace.Handshake(ctx, conn, e.source.Config(e.host))
	if err == nil || errors.Is(err, tlstrace.ErrFIPS) {
		return c.Trace.Version + ", " + c.Trace.CipherSuite, nil
	}

	if explained := e.source.Explain(err); explained != nil {
		// The advice gets a line of its own, so take it out of the error's text.
		next := explained.Next
		explained.Next = ""
		return "", &problem{explained.Error(), next}
	}

	switch {
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		return "", &problem{"the server closed the connection without a response",
			"check the port; if it is right, the broker's log has the reason"}
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return "", &problem{"the server accepts connections, but does not respond",
			"check the port; if it is right, restart the broker"}
	}

	return "", &problem{err.Error(), "examine the handshake: waxwing handshake"}
}

// refusals has the advice for each code with which a broker refuses a client.
var refusals = map[protocol.Code]string{
	protocol.CodeIdentity: "get a client's certificate, or add a rule for yours to identity.rules of the broker",
	protocol.CodeRevoked:  "get a new certificate, or ask an admin why it was revoked",
	protocol.CodeExpired:  "renew your certificate",
	protocol.CodeDenied:   "use a client that offers the post-quantum key exchange X25519MLKEM768",
	protocol.CodeLimit:    "close other connections of this identity, or show this error to the operator",
	protocol.CodeNoQuorum: "check the cluster: waxwing cluster status",
	protocol.CodeShutdown: "try again, or connect to another node",
}

func (e *examination) dial(ctx context.Context) (string, *problem) {
	o := e.options
	o.ServerName = cmp.Or(o.ServerName, e.host)
	o.Servers = []string{e.address}
	o.DisableDiscovery = true // Another node must not answer for this one.
	c, err := client.Dial(ctx, o)
	var refused *client.RefusedError
	switch {
	case errors.As(err, &refused):
		return "", &problem{refused.Text, cmp.Or(refusals[refused.Code], "the broker's log has the details")}
	case err != nil:
		return "", &problem{err.Error(), "the broker's log has the details"}
	}

	if e.client == nil {
		e.client = c
	} else {
		disconnect(ctx, c)
	}
	return "welcome", nil
}

// rights checks that the policy allows the caller anything at all, and then the topics of --publish and --subscribe. It
// only asks the policy, so nothing is published or read.
func (e *examination) rights(ctx context.Context) (string, *problem) {
	who, err := e.client.WhoAmI(ctx)
	if err != nil {
		return "", &problem{err.Error(), "try again"}
	}

	allowed := 0
	for _, r := range who.Rights {
		if r.Allow {
			allowed++
		}
	}

	if allowed == 0 {
		return "", &problem{"the policy gives no permissions to " + who.Principal,
			"ask an admin to add a binding for this identity: docs/guides/policy.md"}
	}

	for _, wanted := range []struct{ verb, topic string }{{"publish", e.publish}, {"subscribe", e.subscribe}} {
		if wanted.topic == "" {
			continue
		}

		d, err := admin.New(e.client).Policy().Explain(ctx, "", wanted.verb, wanted.topic)
		if err != nil {
			return "", &problem{err.Error(), "check the name of the topic"}
		}
		if !d.Allow {
			return "", &problem{fmt.Sprintf("%s may not %s %s: %s", who.Principal, wanted.verb, wanted.topic, d.Reason),
				"ask an admin for the permission"}
		}
	}

	finding := fmt.Sprintf("%s has %s", who.Principal, cli.Plural(allowed, "permission"))
	if len(who.Require) > 0 {
		finding += fmt.Sprintf(" and meets the requirements %v", who.Require)
	}
	return finding, nil
}

// status returns the status of the cluster. It is empty without the right to see it.
func (e *examination) status(ctx context.Context) (admin.ClusterInfo, error) {
	// Ask the policy first, because a denied request would leave a line in the audit log.
	if d, err := admin.New(e.client).Policy().Explain(ctx, "", "observe", ""); err != nil || !d.Allow {
		return admin.ClusterInfo{}, nil
	}
	return admin.New(e.client).Cluster().Status(ctx)
}

// tier checks that no node has trouble with the bucket of tiered topics. It is skipped without a tier, or without the
// right to see the cluster's status.
func (e *examination) tier(ctx context.Context) (string, *problem) {
	info, err := e.status(ctx)
	switch s := info.Tier(); {
	case err != nil:
		return "", &problem{err.Error(), "try again"}
	case s == nil:
		return "", nil
	case len(s.Errors) > 0:
		return "", &problem{strings.Join(s.Errors, "; "), "follow docs/runbooks/archive.md"}
	default:
		return fmt.Sprintf("%v in the bucket; no node reports an error", cli.Bytes(s.Bytes)), nil
	}
}
