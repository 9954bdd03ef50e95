// Package oidc verifies the tokens that platforms give to their workloads: JWTs (RFC 7519) whose keys an issuer
// publishes as OpenID Connect Discovery 1.0 describes. docs/internals/identity.md has the design.
//
// Invariants:
//   - Nothing in a token decides which address is fetched, and tokens cannot raise the rate of fetches above a limit.
//   - No error contains a token, or its signature.
//   - The node's own Kubernetes token goes only to the API server that its environment names.
//
// The package does not decide which tokens deserve a certificate. Package policy does that.
//
// This package is not part of the stable API, and may change in any release.
package oidc
