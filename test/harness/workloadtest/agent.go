// Package workloadtest serves the SPIFFE Workload API for tests: grpc-go over a Unix socket, built from go-spiffe's
// definitions.
//
// This package is not part of the stable API, and may change in any release.
package workloadtest

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/waxwing-mq/waxwing/identity"
)

// Agent gives one certificate to every process that asks.
type Agent struct {
	workload.UnimplementedSpiffeWorkloadAPIServer
	Address string

	t      testing.TB
	server *grpc.Server

	mu      sync.Mutex
	svid    *workload.X509SVID // Guarded by mu. nil = none was set.
	changed chan struct{}      // Guarded by mu. Closed and replaced by Set.
}

// Start serves until the test ends.
func Start(t testing.TB) *Agent {
	dir, err := os.MkdirTemp("", "agent") // the folder of a test can be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	a := &Agent{Address: "unix://" + filepath.Join(dir, "api"), t: t, changed: make(chan struct{})}
	a.serve()
	return a
}

func (a *Agent) serve() {
	l, err := net.Listen("unix", strings.TrimPrefix(a.Address, "unix://"))
	if err != nil {
		a.t.Fatal(err)
	}

	server := grpc.NewServer()
	workload.RegisterSpiffeWorkloadAPIServer(server, a)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) })
	a.server = server
	a.t.Cleanup(func() {
		server.Stop()
		serving.Wait()
	})
}

// Restart closes all connections and serves again.
func (a *Agent) Restart() {
	a.server.Stop()
	a.serve()
}

// Set replaces the certificate and the bundle, and sends them to everybody who is connected.
func (a *Agent) Set(cert tls.Certificate, rootsPEM []byte) {
	key, keyErr := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	roots, rootsErr := identity.ParseCertificates("roots", rootsPEM)
	if err := errors.Join(keyErr, rootsErr); err != nil {
		a.t.Fatal(err)
	}

	svid := &workload.X509SVID{SpiffeId: cert.Leaf.URIs[0].String(), X509Svid: slices.Concat(cert.Certificate...),
		X509SvidKey: key}
	for _, root := range roots {
		svid.Bundle = append(svid.Bundle, root.Raw...)
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	close(a.changed)
	a.svid = svid
	a.changed = make(chan struct{})
}

// FetchX509SVID is the call of the Workload API that streams certificates.
func (a *Agent) FetchX509SVID(_ *workload.X509SVIDRequest,
	stream grpc.ServerStreamingServer[workload.X509SVIDResponse]) error {
	for {
		a.mu.Lock()
		svid, changed := a.svid, a.changed
		a.mu.Unlock()

		if svid == nil {
			return status.Error(codes.PermissionDenied, "no identity issued")
		}
		if err := stream.Send(&workload.X509SVIDResponse{Svids: []*workload.X509SVID{svid}}); err != nil {
			return err
		}

		select {
		case <-changed:
		case <-stream.Context().Done():
			return nil
		}
	}
}
