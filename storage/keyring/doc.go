// Package keyring encrypts what a node writes to its disk, with AES-256-GCM (NIST SP 800-38D).
//
// A Ring has the operator's keys. None of them encrypts data itself: each Cipher derives a key of its own from the
// current one and a random salt (HKDF, RFC 5869), and uses random nonces for a limited number of messages. So no nonce
// repeats, even if a crash makes a node write the same entry or offset again. The key's ID and the salt are stored
// beside the data, under a CRC. That tells a missing key (ErrNoKey) from damage (ErrAltered).
//
// A nil Ring has no keys, and a nil Cipher leaves data as it is. All methods can be called concurrently.
//
// This package is not part of the stable API, and may change in any release.
package keyring
