package oidc_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity/oidc"
	"github.com/waxwing-mq/waxwing/test/harness/oidctest"
)

func keysOf(t testing.TB, keys ...oidctest.Key) []oidc.Key {
	parsed, unusable, err := oidc.ParseKeys([]byte(oidctest.KeySet(keys...)))
	if unusable != nil || err != nil {
		t.Fatal(unusable, err)
	}
	return parsed
}

func verify(text string, keys []oidc.Key) error {
	token, err := oidc.Parse([]byte(text))
	if err == nil {
		_, err = token.Verify(keys, time.Now())
	}
	return err
}

func TestOnlyCurrentTokensWithAGoodSignaturePass(t *testing.T) {
	key, forger := oidctest.NewKey("k1"), oidctest.NewKey("k1")
	claims := oidctest.Pod("https://issuer", "waxwing", "shop", "orders", "orders-1")
	at := func(claim string, d time.Duration) string {
		return key.Sign(oidctest.With(claims, claim, time.Now().Add(d).Unix()))
	}

	payload := fmt.Sprintf(`{"exp":%d}`, claims["exp"])
	unsigned := func(algorithm string) string {
		return oidctest.Encode([]byte(`{"kid":"k1","alg":"`+algorithm+`"}`)) + "." + oidctest.Encode([]byte(payload))
	}
	mac := hmac.New(sha256.New, []byte(key.JWK()))
	mac.Write([]byte(unsigned("HS256")))

	for _, c := range []struct{ name, token, want string }{
		{"good", key.Sign(claims) + "\n", ""},
		{"without the key's ID", key.SignText(`{"alg":"ES256"}`, payload), ""},
		{"from a clock that is ahead", at("nbf", time.Minute), ""},

		{"forged", forger.Sign(claims), "unknown key"},
		{"with its own key", forger.SignText(`{"alg":"ES256","jwk":`+forger.JWK()+`}`, payload), "unknown key"},
		{"of another key", oidctest.NewKey("k2").Sign(claims), "unknown key"},
		{"unsigned", unsigned("none") + ".", "not a JWT"},
		{"with the public key as a secret", unsigned("HS256") + "." + oidctest.Encode(mac.Sum(nil)), "not a JWT"},
		{"expired", at("exp", -time.Second), `expired`},
		{"endless", key.Sign(oidctest.With(claims, "exp", nil)), `no claim "exp"`},
		{"with a null expiry", key.SignText(`{"alg":"ES256"}`, `{"exp":null}`), `no claim "exp"`},
		{"with a look-alike expiry", key.SignText(`{"alg":"ES256"}`, strings.ToUpper(payload)), `no claim "exp"`},
		{"early", at("nbf", time.Hour), `"nbf"`},
		{"without an object", key.SignText(`{"alg":"ES256"}`, `[]`), "not a JWT"},
		{"empty", "", "not a JWT"},
	} {
		err := verify(c.token, keysOf(t, key))
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("a token %s: got the error %v, want %q", c.name, err, c.want)
		}
		if err != nil && strings.Contains(err.Error(), "eyJ") {
			t.Errorf("a token %s: the error shows a part of it: %v", c.name, err)
		}
	}
}

func TestClaimsAreTextAndExact(t *testing.T) {
	token, err := oidc.Parse([]byte(oidctest.NewKey("").SignText(`{"alg":"ES256"}`, `{
		"iss": "a", "AUD": "waxwing", "id": 12345678901234567891, "protected": true, "groups": ["a"], "name": "top",
		"kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": "top"}, "pod": 7}}`)))
	if err != nil {
		t.Fatal(err)
	}

	want := oidc.Claims{"iss": "a", "AUD": "waxwing", "id": "12345678901234567891", "protected": "true", "name": "top",
		"namespace": "shop"}
	if !maps.Equal(token.Claims, want) || len(token.Audiences) > 0 {
		t.Errorf("got the claims %v and the audiences %v; want %v and none", token.Claims, token.Audiences, want)
	}
}

func TestATokenWithTwoNamespacesIsRefused(t *testing.T) {
	claims := oidctest.With(oidctest.Pod("https://k8s", "mq", "evil", "orders", "pod"), "namespace", "shop")
	_, err := oidc.Parse([]byte(oidctest.NewKey("").Sign(claims)))
	if err == nil || !strings.Contains(err.Error(), "differs") {
		t.Errorf("got %v", err)
	}
}

func TestUnusableKeysDoNotSpoilASet(t *testing.T) {
	good := oidctest.NewKey("good").JWK()
	weak := `{"kty":"RSA","e":"AQAB","n":"` + oidctest.Encode([]byte(strings.Repeat("\xff", 128))) + `"}`

	for bad, want := range map[string]string{
		`{"kty":"oct","k":"c2VjcmV0"}`: "is a secret",
		`{"kty":"AKP"}`:                "not of the type",
		weak:                           "1024 bits",
		strings.Replace(good, "{", `{"use":"enc",`, 1): "not meant for signatures",
	} {
		keys, unusable, err := oidc.ParseKeys([]byte(`{"keys":[` + bad + "," + good + `]}`))
		if err != nil || len(keys) != 1 || unusable == nil || !strings.Contains(unusable.Error(), want) {
			t.Errorf("%s: got %d keys, %v and %v; want one, and %q", bad, len(keys), unusable, err, want)
		}
	}

	// An error page must not count as the withdrawal of all keys.
	if _, _, err := oidc.ParseKeys([]byte(`{"message": "try later"}`)); err == nil {
		t.Error("an object without keys passes as a key set")
	}
}

func FuzzToken(f *testing.F) {
	key := oidctest.NewKey("k1")
	keys := keysOf(f, oidctest.NewKey("k1"))
	f.Add(`{"alg":"ES256","kid":"k1"}`, `{"exp":99999999999,"aud":["a"],"kubernetes.io":{"pod":{"name":"p"}}}`)
	f.Add(`{"alg":"ES256","crit":["b64"],"b64":false}`, `{"exp":1e400}`)

	f.Fuzz(func(t *testing.T, header, payload string) {
		if verify(key.SignText(header, payload), keys) == nil {
			t.Error("a token of another key passes")
		}
	})
}
