package dname

import (
	"testing"
)

func TestNotations(t *testing.T) {
	const ofGo = `CN=CA 1/2,OU=a+OU=b,O=Müller\, Inc.,1.2.840.113549.1.9.1=#0c03614062`
	for name, same := range map[string]bool{
		`issuer=O = "M\C3\BCller, Inc.", OU = a, OU = b, CN = CA 1/2, emailAddress = a@b` + "\n": true,
		`issuer= /O=M\xC3\xBCller, Inc./OU=a/OU=b/CN=CA 1\/2/emailAddress=a@b`:                   true,
		`/O=Müller, Inc./OU=a/OU=b/CN=CA 1/2/emailAddress=a@b`:                                   true,
		`Issuer: E=a@b, CN=ca  1/2, OU=b, OU=a, O=Müller, Inc.`:                                  true,
		`E=a@b, CN=CA 1/2, OU=b, O=Müller, Inc.`:                                                 false,
		`E=a@b, CN=CA 1/2, OU="b, OU=a", O=Müller, Inc.`:                                         false,
		`E=a@b, CN=CA 1/2, OU=b\, OU=a, O=Müller, Inc.`:                                          false,
	} {
		if err := Check(name); err != nil || (Key(name) == Key(ofGo)) != same {
			t.Errorf("%s has the key %q (%v), and %s has %q", name, Key(name), err, ofGo, Key(ofGo))
		}
	}

	for _, name := range []string{"", "issuer=", "Issuing CA", "ca.crt", "/etc/ca.crt", "XY=a", `CN=a\`, "CN=a,CN=b"} {
		if Check(name) == nil {
			t.Errorf("%q is accepted", name)
		}
	}
}
