package oidc

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/waxwing-mq/waxwing/internal/guard"
)

// algorithms are the accepted signatures. All have public keys, so whoever can verify a token cannot forge one.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512,
	jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// clockSkewMax is how far an issuer's clock may be ahead of this node's.
const clockSkewMax = 5 * time.Minute

var (
	// ErrUnknownKey means that a token was not signed with any key that is known of its issuer.
	ErrUnknownKey = errors.New("the token is corrupt, or is signed with an unknown key")

	errMalformed = errors.New("the token is not a JWT that is signed with RSA, ECDSA or EdDSA; check that its file " +
		"has only the token")
)

// Claims are a token's statements whose values are text, numbers or booleans, all as text.
//
// Kubernetes nests its claims in the object "kubernetes.io". They appear here as "namespace", "name" (of the service
// account) and "pod", unless the token also has a claim of that name.
type Claims map[string]string

// Token is a parsed JWT. Anybody can have written it, until Verify has succeeded.
type Token struct {
	Issuer    string
	Audiences []string
	Claims    Claims

	expiry, notBefore *jwt.NumericDate
	signed            *jose.JSONWebSignature
}

var errAmbiguous = errors.New(`the token's claim "namespace", "name" or "pod" differs from that in "kubernetes.io"; ` +
	"request a token without that extra claim")

// Parse reads a JWT in the compact form, without verifying it.
func Parse(text []byte) (*Token, error) {
	t := &Token{}
	err := guard.Decode(guard.CertificateRequest, func() (err error) {
		t.signed, err = jose.ParseSignedCompact(string(bytes.TrimSpace(text)), algorithms)
		if err != nil {
			return err
		}
		return t.readPayload(t.signed.UnsafePayloadWithoutVerification())
	})

	if errors.Is(err, errAmbiguous) {
		return nil, errAmbiguous
	}

	// The errors of the decoders may quote the token.
	if err != nil {
		return nil, errMalformed
	}
	return t, nil
}

// readPayload fills in the claims. It decodes into maps, because encoding/json matches the fields of a struct in any
// case, and would take a claim "AUD" for "aud".
func (t *Token) readPayload(payload []byte) error {
	var all map[string]json.RawMessage
	if err := json.Unmarshal(payload, &all); err != nil {
		return err
	}

	// Some issuers let their users add claims, so neither place can be trusted over the other.
	t.Claims = scalarsOf(all)
	for name, value := range kubernetesClaims(all["kubernetes.io"]) {
		if other, ok := t.Claims[name]; ok && other != value {
			return errAmbiguous
		}
		t.Claims[name] = value
	}
	t.Issuer = t.Claims["iss"]

	optional := func(name string, into any) error {
		if all[name] == nil {
			return nil
		}
		return json.Unmarshal(all[name], into)
	}
	return errors.Join(
		optional("aud", (*jwt.Audience)(&t.Audiences)),
		optional("exp", &t.expiry),
		optional("nbf", &t.notBefore),
	)
}

// scalarsOf returns the members of a JSON object that are neither lists, objects nor null.
func scalarsOf(object map[string]json.RawMessage) Claims {
	claims := Claims{}
	for name, raw := range object {
		// Large IDs would lose digits as floats.
		decoder := json.NewDecoder(bytes.NewReader(raw))
		decoder.UseNumber()

		var value any
		_ = decoder.Decode(&value) // The enclosing object was valid.
		switch value := value.(type) {
		case string:
			claims[name] = value
		case json.Number:
			claims[name] = value.String()
		case bool:
			claims[name] = strconv.FormatBool(value)
		}
	}
	return claims
}

// kubernetesClaims returns the claims in the object "kubernetes.io" under their short names.
func kubernetesClaims(raw json.RawMessage) Claims {
	outer := objectOf(raw)
	claims := Claims{
		"namespace": scalarsOf(outer)["namespace"],
		"name":      scalarsOf(objectOf(outer["serviceaccount"]))["name"],
		"pod":       scalarsOf(objectOf(outer["pod"]))["name"],
	}

	maps.DeleteFunc(claims, func(_, value string) bool { return value == "" })
	return claims
}

// objectOf returns the members of a JSON object, or nil for any other value.
func objectOf(raw json.RawMessage) (object map[string]json.RawMessage) {
	_ = json.Unmarshal(raw, &object)
	return object
}

// Verify checks the token's signature and its time of validity, and returns the key that has signed it. The caller
// must check the issuer and the audience. The error is ErrUnknownKey if newer keys might verify the token.
func (t *Token) Verify(keys []Key, now time.Time) (Key, error) {
	key, err := t.findSigner(keys)
	if err != nil {
		return Key{}, err
	}
	return key, t.checkTime(now)
}

func (t *Token) findSigner(keys []Key) (Key, error) {
	// A token need not name its key, and a key need not have a name.
	named := t.signed.Signatures[0].Protected.KeyID
	for _, key := range keys {
		if named != "" && key.ID != "" && key.ID != named {
			continue
		}
		if _, err := t.signed.Verify(key.public); err == nil {
			return key, nil
		}
	}

	// Even if the ID is known, the key may be new: some issuers give all their keys the same ID.
	return Key{}, ErrUnknownKey
}

func (t *Token) checkTime(now time.Time) error {
	format := func(date *jwt.NumericDate) string { return date.Time().UTC().Format(time.RFC3339) }

	switch {
	case t.expiry == nil:
		return errors.New(`the token never expires, because it has no claim "exp"; in Kubernetes, use a projected ` +
			"token and not one from a Secret")
	case !now.Before(t.expiry.Time()):
		return fmt.Errorf(`the token expired at %s (claim "exp"); get a new one`, format(t.expiry))
	case t.notBefore != nil && t.notBefore.Time().After(now.Add(clockSkewMax)):
		return fmt.Errorf(`the token is not valid before %s (claim "nbf"); check the clocks`, format(t.notBefore))
	}
	return nil
}

// workloadClaims are the claims by which Kubernetes, GitHub and GitLab name one pod or one job.
var workloadClaims = []string{"sub", "pod", "repository", "run_id", "run_attempt", "project_path", "job_id"}

// Workload describes the token's holder for a log, such as `sub="system:serviceaccount:shop:orders" pod="orders-1"`.
func (t *Token) Workload() string {
	var text []byte
	for _, name := range workloadClaims {
		if value, ok := t.Claims[name]; ok {
			text = fmt.Appendf(text, "%s=%.200q ", name, value)
		}
	}
	return string(bytes.TrimSpace(text))
}
