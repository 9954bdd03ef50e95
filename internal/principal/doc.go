// Package principal is the grammar of identities and of their patterns, for the policy and for identity.issuers.
//
// An identity is a scheme and segments: the parts of a SPIFFE ID between slashes, the labels of a DNS name, the local
// part and the labels of an email address, or a whole common name.
//
// Invariants:
//   - An identity never has a character that means something in a pattern.
//   - A DNS name or a domain has one spelling, so no other spelling escapes a deny rule or a revocation.
//   - A wildcard is one segment, unless it is the whole name.
//
// The package does not read certificates, and leaves the syntax of SPIFFE IDs to its callers.
package principal
