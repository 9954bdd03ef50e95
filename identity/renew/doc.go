// Package renew keeps a certificate file and its key file current. It decides when to renew, creates the new key, and
// replaces both files together. Who signs the certificate is up to the caller. Holder also keeps the file of roots.
// Loop schedules the renewals of nodes, agents and Go clients, and also their exchanges of OIDC tokens.
//
// Two files cannot be renamed at once, so a replacement has three steps:
//
//	write KEY.new  ->  replace the certificate  ->  rename KEY.new to KEY
//
// The second step is the commit point. Package identity uses KEY.new if the certificate does not match KEY, so it finds
// a matching pair at every moment, even after a crash.
//
// This package is not part of the stable API, and may change in any release.
package renew
