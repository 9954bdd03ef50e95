// Package renewalchain ties a certificate to its renewals by their serial numbers. Revoking one of them revokes all, so
// a thief cannot escape a revocation by renewing first (docs/internals/identity.md). A serial number of Waxwing's CA is
//
//	+---------+-----------------------+----------------+
//	| "wxl1"  | the same in a chain   | new each time  |
//	| 4 bytes | 8 random bytes        | 8 random bytes |
//	+---------+-----------------------+----------------+
//
// Any other serial number is a renewal chain by itself.
//
// This package is not part of the stable API, and may change in any release.
package renewalchain
