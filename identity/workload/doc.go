// Package workload gets certificates from the SPIFFE Workload API, which a SPIRE agent serves:
//
//	client.Dial(ctx, client.Options{Servers: servers, Provider: workload.API("unix:///run/spire/agent.sock")})
//
// It uses the first X.509-SVID and the bundle of its trust domain, and follows their rotation. It ignores federated
// bundles. Package client does not import it, so that only programs that use it depend on grpc-go.
//
// This package is not part of the stable API, and may change in any release.
package workload
