package secret

import (
	"encoding/asn1"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
)

// Errors for a value that is not shown.
var (
	ErrMisplaced = errors.New("the value seems to be a private key or a token, so it is not shown; if a file is " +
		"expected, give its name, and decode what is in base64")
	errNoFile = fmt.Errorf("%w; the name is not shown, because it may be the secret itself; put a secret into a file, "+
		"and give the path of that", fs.ErrNotExist)
)

var (
	marker    = regexp.MustCompile(`PRIVATE KEY|-----BEGIN WAXWING|AGE-SECRET-KEY-|wxt1_[\w-]{20}|eyJ[\w-]{8,}\.eyJ`)
	extension = regexp.MustCompile(`^[\w./\\:~-]+\.(keys?|pem|crt|txt|pass|new)$`)
	inBase64  = regexp.MustCompile(`[[:alnum:]+/]{32,}=*`)
	piece     = regexp.MustCompile(`[[:alnum:]]{12}`)
)

// IsPEM reports whether a value is PEM text (RFC 7468), and not the name of a file.
func IsPEM(value string) bool { return strings.Contains(value, "-----BEGIN") }

// Recognised reports whether a value has a private key or a token, also in base64.
func Recognised(value string) bool {
	for _, run := range inBase64.FindAllString(strings.Join(strings.Fields(value), ""), -1) {
		// A damaged end does not matter, because the bytes before it are returned.
		decoded, _ := base64.StdEncoding.DecodeString(run)
		if marker.Match(decoded) || isKeyInDER(decoded) {
			return true
		}
	}
	return marker.MatchString(value)
}

// isKeyInDER recognises PKCS #8, PKCS #1 and SEC 1. Each is a sequence that begins with a version.
func isKeyInDER(der []byte) bool {
	var key struct{ Version int }
	_, err := asn1.Unmarshal(der, &key)
	return err == nil
}

// CheckFile returns an error if the name of a secret's file may be the secret itself. Otherwise errors can show it.
// The error is ErrMisplaced, or matches fs.ErrNotExist.
func CheckFile(name string) error {
	if Recognised(name) {
		return ErrMisplaced
	}

	// For /etc/waxwing/key this is /etc, and for a name without a slash the file itself.
	first := name
	if i := strings.IndexAny(name[min(2, len(name)):], `/\`); i >= 0 {
		first = name[:i+2]
	}

	_, err := os.Lstat(first)
	if err == nil || name == "" || strings.HasPrefix(name, "./") || extension.MatchString(name) {
		return nil
	}
	return errNoFile
}

// Shows reports whether a message has a part of a value that is Recognised.
func Shows(message, value string) bool {
	return Recognised(value) &&
		slices.ContainsFunc(piece.FindAllString(value, -1), func(p string) bool { return strings.Contains(message, p) })
}
