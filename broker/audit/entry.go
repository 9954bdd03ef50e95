package audit

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// The log of changes is a folder with one file for each day that has lines, and the head:
//
//	changes-2026-12-18.log   {..., "chain":{"seq":7, "prev":SHA-256 of line 6}, "sig":BASE64}
//	head.json                {"event":"head", "chain":{"seq":7, "prev":SHA-256 of line 7, ...}, "sig":BASE64}
//
// A hash covers a line without its line break. A signature covers the line up to the comma before "sig". The head says
// where the log ends. Each head replaces the previous one, and its signature is never copied into a line. So somebody
// who cuts off the end of the log finds no older head in the folder that would fit the rest.
const (
	ChangesDir = "audit" // in the data folder
	headFile   = "head.json"
	dayFile    = "changes-2006-01-02.log" // a layout of package time
	sigField   = `,"sig":"`
)

// Events that the log of changes writes about itself.
const (
	eventStart  = "start"  // the node has started, and says which head it found
	eventSigner = "signer" // the node has a new certificate
	eventHead   = "head"
	eventLost   = "lost"
)

// link is the place of a line in the chain.
type link struct {
	Version int    `json:"version,omitempty"` // only in the head: the version of format.AuditLog; 1 if missing
	Seq     uint64 `json:"seq"`               // the number of the line, from 1
	Prev    string `json:"prev,omitempty"`    // the hash of the previous line

	// Signer has the signer's certificate. It is set at a start, for a new signer, in the first line of a file, and in
	// the head.
	Signer []byte `json:"signer,omitempty"`
	// Found is set at a start, unless the node found no head with a valid signature.
	Found *foundHead `json:"found,omitempty"`
	// Expired is set only in the head. Lines before this time may have been deleted.
	Expired time.Time `json:"expired,omitzero"`
}

// foundHead describes the head that a starting node has found: where the log ended, and which key signed that.
type foundHead struct {
	Seq     uint64 `json:"seq"`
	Hash    string `json:"hash"`
	Key     string `json:"key"`
	Trusted bool   `json:"trusted"` // the node trusted the signer then; Verify may no longer have that root
}

// entry holds the fields of a line that are needed to continue or verify the chain.
type entry struct {
	Time              time.Time
	Event, Node, Port string
	Chain             link
	Sig               []byte
}

func hashOf(line []byte) string {
	sum := sha256.Sum256(bytes.TrimSuffix(line, []byte("\n")))
	return hex.EncodeToString(sum[:])
}

// chained adds the link to a line of the JSON handler, and a signature if there is a signer.
func chained(line []byte, l link, signer *identity.Signer) ([]byte, error) {
	text, err := json.Marshal(l)
	line = fmt.Appendf(nil, `%s,"chain":%s`, bytes.TrimSuffix(line, []byte("}\n")), text)
	if err == nil && signer != nil {
		var sig []byte
		sig, err = signer.Sign(line)
		line = fmt.Appendf(line, `%s%s"`, sigField, base64.StdEncoding.EncodeToString(sig))
	}
	return append(line, "}\n"...), err
}

// signedBy reports whether e, which was read from line, has a signature that covers all the rest of the line.
func (e *entry) signedBy(signer *identity.Signer, line []byte) bool {
	end := sigField + base64.StdEncoding.EncodeToString(e.Sig) + "\"}\n"
	statement, ok := bytes.CutSuffix(line, []byte(end))
	return ok && signer != nil && signer.Signed(statement, e.Sig)
}

// readHead reads the head and checks its signature. It does not check whether the signer is trusted.
func readHead(dir string) (e entry, signer *identity.Signer, err error) {
	line, err := safefile.ReadFile(filepath.Join(dir, headFile))
	if err != nil {
		return e, nil, err
	}
	if json.Unmarshal(line, &e) == nil && e.Event == eventHead {
		signer, _ = identity.ParseSigner(e.Chain.Signer) // signedBy refuses a nil signer
		if e.signedBy(signer, line) {
			return e, signer, nil
		}
	}
	return entry{}, nil, errBadHead
}

var errBadHead = errors.New("it has no valid signature")

// dayFiles lists the names of the files with lines, the oldest first.
func dayFiles(dir string) (names []string, err error) {
	all, err := os.ReadDir(dir)
	for _, f := range all {
		if _, err := time.Parse(dayFile, f.Name()); err == nil {
			names = append(names, f.Name())
		}
	}
	return names, err
}
