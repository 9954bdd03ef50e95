package dname

import (
	"encoding/asn1"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// oids has the names that OpenSSL, Java and Windows give to attributes, in lower case.
var oids = map[string]string{
	"cn": commonName, "commonname": commonName,
	"sn": "2.5.4.4", "surname": "2.5.4.4",
	"serialnumber": "2.5.4.5",
	"c":            "2.5.4.6", "countryname": "2.5.4.6",
	"l": "2.5.4.7", "localityname": "2.5.4.7",
	"st": "2.5.4.8", "s": "2.5.4.8", "stateorprovincename": "2.5.4.8",
	"street": "2.5.4.9", "streetaddress": "2.5.4.9",
	"o": "2.5.4.10", "organizationname": "2.5.4.10",
	"ou": "2.5.4.11", "organizationalunitname": "2.5.4.11",
	"title":            "2.5.4.12",
	"description":      "2.5.4.13",
	"businesscategory": "2.5.4.15",
	"postalcode":       "2.5.4.17",
	"name":             "2.5.4.41",
	"gn":               "2.5.4.42", "givenname": "2.5.4.42",
	"dnqualifier":            "2.5.4.46",
	"organizationidentifier": "2.5.4.97",
	"unstructuredname":       "1.2.840.113549.1.9.2",
	"uid":                    "0.9.2342.19200300.100.1.1",
	"dc":                     domainComponent, "domaincomponent": domainComponent,
	"emailaddress": emailAddress, "email": emailAddress, "e": emailAddress,
}

const (
	commonName      = "2.5.4.3"
	domainComponent = "0.9.2342.19200300.100.1.25"
	emailAddress    = "1.2.840.113549.1.9.1"
)

var (
	label  = regexp.MustCompile(`(?i)^\s*((issuer|subject)\s*[=:]\s*)?`)
	number = regexp.MustCompile(`^\d+(\.\d+)+$`)
	escape = regexp.MustCompile(`(?s)\\(x?[[:xdigit:]]{2}|.)`)

	// These match one attribute, its value, and the start of the next. A separator counts only if a name and "=" follow
	// it, because not every program escapes those within values.
	withCommas  = regexp.MustCompile(`(?s)^([\w.]+) *= *("(?:\\.|[^\\"])*"|(?:\\.|[^\\])*?)\s*(?:[,;+\n]\s*([\w.]+ *=)|$)`)
	withSlashes = regexp.MustCompile(`(?s)^([\w.]+)=((?:\\.|[^\\])*?)(?:[/+]([\w.]+=)|$)`)
)

// Check returns an error if a name cannot be parsed.
func Check(name string) error {
	_, err := parse(name)
	return err
}

// Key returns a text that is the same for all notations of a name. A name that cannot be parsed is its own key.
func Key(name string) string {
	attributes, err := parse(name)
	if err != nil {
		return name
	}

	slices.Sort(attributes)
	return strings.Join(attributes, "\n")
}

// parse returns the attributes of a name, each as OID=value.
func parse(name string) (attributes []string, err error) {
	rest, hasSlashes := strings.CutPrefix(label.ReplaceAllString(name, ""), "/")
	attribute := withCommas
	if hasSlashes {
		attribute = withSlashes
	}

	hasCommonName := false
	for {
		match := attribute.FindStringSubmatch(rest)
		if match == nil {
			return nil, errors.New("it is not a name such as CN=Issuing CA,O=Example")
		}

		oid, err := oidOf(match[1])
		if err != nil {
			return nil, err
		}

		// Go names a certificate by its last common name alone, and the text does not show which one that is.
		if oid == commonName && hasCommonName {
			return nil, errors.New("it has several common names")
		}
		hasCommonName = hasCommonName || oid == commonName

		words := strings.Fields(strings.ToLower(asUTF8(decode(match[2]))))
		attributes = append(attributes, oid+"="+strings.Join(words, " "))

		next := match[3]
		if next == "" {
			return attributes, nil
		}
		rest = rest[len(match[0])-len(next):]
	}
}

func oidOf(attribute string) (string, error) {
	name := strings.TrimPrefix(strings.ToLower(attribute), "oid.")
	if oid, known := oids[name]; known {
		return oid, nil
	}
	if number.MatchString(name) {
		return name, nil
	}
	return "", fmt.Errorf("the attribute %.40q is unknown", attribute)
}

// decode returns the text of a value that is quoted, escaped, or DER in hexadecimal.
func decode(value string) string {
	if digits, isDER := strings.CutPrefix(value, "#"); isDER {
		var text string
		der, _ := hex.DecodeString(digits)
		if _, err := asn1.Unmarshal(der, &text); err == nil {
			return text
		}
	}

	if quoted, isQuoted := strings.CutPrefix(value, `"`); isQuoted {
		value = strings.TrimSuffix(quoted, `"`)
	}

	return escape.ReplaceAllStringFunc(value, func(escaped string) string {
		if len(escaped) > 2 {
			if b, err := hex.DecodeString(escaped[len(escaped)-2:]); err == nil {
				return string(b)
			}
		}
		return escaped[1:]
	})
}

// asUTF8 converts a text from Latin-1 unless it is UTF-8. OpenSSL's format "multiline" escapes characters, not bytes.
func asUTF8(text string) string {
	if utf8.ValidString(text) {
		return text
	}

	var converted []rune
	for _, b := range []byte(text) {
		converted = append(converted, rune(b))
	}
	return string(converted)
}
