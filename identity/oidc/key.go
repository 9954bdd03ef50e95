package oidc

import (
	"crypto"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/go-jose/go-jose/v4"
)

// Limits of a key set. A token without a key's ID is tried with every key, so they bound the cost of a forged token.
const (
	keysMax    = 100
	rsaBitsMin = 2048
	rsaBitsMax = 8192
)

// Key is a public key of an issuer.
type Key struct {
	ID         string // the issuer's name for it; may be empty
	Thumbprint string // its SHA-256 as in RFC 7638, as raw bytes

	public crypto.PublicKey
}

// ParseKeys reads a JWK set (RFC 7517). It leaves out the keys that cannot verify a token, as section 5 there advises,
// and says why in unusable. So a key of a new type does not make an issuer's other keys useless.
func ParseKeys(text []byte) (keys []Key, unusable, err error) {
	var set struct{ Keys *[]json.RawMessage }
	if json.Unmarshal(text, &set) != nil || set.Keys == nil {
		return nil, nil, errors.New(`this is not a JWK set, such as {"keys": [{"kty": "RSA", ...}]}`)
	}
	if len(*set.Keys) > keysMax {
		return nil, nil, fmt.Errorf("the set has %d keys; at most %d are allowed", len(*set.Keys), keysMax)
	}

	for i, raw := range *set.Keys {
		key, err := parseKey(raw)
		if err != nil {
			unusable = errors.Join(unusable, fmt.Errorf("key %d %w", i+1, err))
			continue
		}
		keys = append(keys, key)
	}
	return keys, unusable, nil
}

// parseKey reads one JWK. Its errors continue a sentence that begins with the key's number.
func parseKey(raw json.RawMessage) (Key, error) {
	var jwk jose.JSONWebKey
	if jwk.UnmarshalJSON(raw) != nil {
		return Key{}, errors.New("is corrupt, or is not of the type RSA, EC or Ed25519")
	}

	rsaKey, isRSA := jwk.Key.(*rsa.PublicKey)
	switch {
	case !jwk.IsPublic():
		return Key{}, errors.New("is a secret; use only public keys, and replace this one at its issuer")
	case jwk.Use != "" && jwk.Use != "sig":
		return Key{}, errors.New("is not meant for signatures")
	case isRSA && (rsaKey.N.BitLen() < rsaBitsMin || rsaKey.N.BitLen() > rsaBitsMax):
		return Key{}, fmt.Errorf("has %d bits; RSA needs %d to %d", rsaKey.N.BitLen(), rsaBitsMin, rsaBitsMax)
	}

	thumbprint, err := jwk.Thumbprint(crypto.SHA256)
	if err != nil {
		return Key{}, fmt.Errorf("is corrupt: %w", err)
	}
	return Key{ID: jwk.KeyID, Thumbprint: string(thumbprint), public: jwk.Key}, nil
}
