package policy

import (
	"crypto/sha256"
	"fmt"

	"go.yaml.in/yaml/v4"
)

// Digest returns a hash of a document that does not depend on its comments and layout. The document may be invalid.
func Digest(doc []byte) string {
	var content any
	if err := yaml.Load(doc, &content); err == nil {
		doc = fmt.Appendf(nil, "%#v", content) // This sorts the keys of maps.
	}
	return fmt.Sprintf("%x", sha256.Sum256(doc))
}
