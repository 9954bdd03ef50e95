// Package ca is a small certificate authority for people who have none: a root, an issuing CA
// below it, leaves with exactly one SPIFFE ID, and a revocation list. Certificates from any other CA work just as
// well; nothing in the broker depends on this package. Both CAs name their trust domain, to which package identity
// limits them. Name constraints limit only the issuing CA to hosts, so that the root can permit more later.
//
// A folder holds roots.crt (what everybody trusts), root.key (keep it offline), ca.crt and ca.key
// (the issuing CA), ca.json (trust domain) and crl.pem (once something was revoked). Keys are ECDSA P-256, PKCS#8, mode
// 0600. Between Rotate and Retire, ca.crt also has the replaced issuing CAs, and roots.crt the replaced roots.
//
// This package is not part of the stable API, and may change in any release.
package ca
