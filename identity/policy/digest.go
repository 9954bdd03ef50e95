package policy

import (
	"crypto/sha256"
	"fmt"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/internal/yamlfile"
)

// Digest returns a hash of a document that does not depend on its comments and layout. The document may be invalid.
func Digest(doc []byte) string {
	_, problem := yamlfile.Parse(doc) // It bounds the work of Load.

	var content any
	if problem == nil && yaml.Load(doc, &content) == nil {
		doc = fmt.Appendf(nil, "%#v", content) // This sorts the keys of maps.
	}
	return fmt.Sprintf("%x", sha256.Sum256(doc))
}
