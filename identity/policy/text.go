package policy

import "github.com/waxwing-mq/waxwing/internal/bom"

// Text returns a document as UTF-8 without a byte order mark, for showing and comparing it. It returns a document that
// is too large or cannot be decoded unchanged, so that Compile reports the cause.
func Text(doc []byte) []byte {
	if len(doc) > DocumentBytesMax {
		return doc
	}

	text, err := bom.Decode(doc)
	if err != nil {
		return doc
	}
	return text
}
