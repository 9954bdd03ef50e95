package renew

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// ErrNewRoots says that the brokers have roots that Holder.CAPEM lacks.
var ErrNewRoots = errors.New("they have changed, and CAPEM cannot be written; add them there, or use CAFile")

// Holder gets certificates from an issuing node, and stores the roots that come with each answer.
type Holder struct {
	Files  Files
	CAFile string
	CAPEM  []byte // the roots, if they are not in a file

	// Ask sends a request. It must have authenticated the node, because the answer decides whom the holder trusts.
	Ask func(*protocol.CertRequest) (*protocol.CertIssued, error)
}

// Enroll gets a first certificate.
func (h *Holder) Enroll() error {
	return h.get(h.Files.Create, func(*protocol.CertIssued) error { return nil })
}

// Renew gets the next certificate. If only the roots cannot be stored, it replaces the certificate and returns an
// error. It keeps the present certificate if the new one would not work, as after ErrClock.
func (h *Holder) Renew() error { return h.get(h.Files.Renew, h.checkSuccessor) }

// get asks for a certificate and stores it with replace, if check accepts it. A failure to store the roots does not
// discard the certificate, which is already issued.
func (h *Holder) get(replace func(Sign) error, check func(*protocol.CertIssued) error) error {
	var rootsErr error
	err := replace(func(csr []byte) ([]byte, error) {
		answer, err := h.ask(csr)
		if err != nil {
			return nil, err
		}
		rootsErr = h.storeRoots(answer)
		return answer.Chain, check(answer)
	})
	return cmp.Or(err, rootsErr)
}

// Check stores the current roots, and then renews the certificate if the node has a new CA, or finds it urgent.
func (h *Holder) Check() (renewed bool, err error) {
	answer, err := h.ask(nil)
	if err != nil {
		return false, err
	}

	// Without the roots of a new CA, its certificate would be of no use.
	if err := h.storeRoots(answer); err != nil || !answer.Renew {
		return false, err
	}

	err = h.Renew()
	return err == nil, err
}

// ask sends a request; with a nil csr it asks only for the roots. The request lists the roots of Waxwing's CA that the
// holder trusts, so that the node can say which of them are retired.
func (h *Holder) ask(csr []byte) (*protocol.CertIssued, error) {
	roots, _ := identity.ReadCertificates(h.CAFile) // storeRoots reports the error
	return h.Ask(&protocol.CertRequest{CSR: csr, Roots: RootKeys(roots)})
}

// RootKeys returns the value of CertRequest.Roots for a holder's roots. It leaves out those of other CAs.
func RootKeys(roots []*x509.Certificate) (keys []byte) {
	for _, root := range roots {
		key := identity.SPKIHash(root)
		if renewalchain.IsWaxwingSerial(identity.SerialText(root.SerialNumber)) && len(keys) < protocol.RootKeysBytesMax {
			keys = append(keys, key[:]...)
		}
	}
	return keys
}

// storeRoots updates CAFile with the roots of an answer. CAPEM cannot be updated, so a root that it lacks is an error.
func (h *Holder) storeRoots(answer *protocol.CertIssued) error {
	if len(answer.Roots) == 0 {
		return nil
	}

	roots, err := identity.ParseCertificates("the roots of the broker", answer.Roots)
	switch {
	case err != nil:
	case len(h.CAPEM) == 0:
		err = updateRoots(h.CAFile, roots, answer.Retired, h.awaitCopy)
	case !bytes.Equal(WithRoots(h.CAPEM, roots, nil), h.CAPEM):
		err = ErrNewRoots
	}

	if err != nil {
		return fmt.Errorf("store the roots of the brokers: %w", err)
	}
	return nil
}

// UpdateRoots adds roots to a PEM file, which may be missing. It removes only those whose SPKIHash is in retired, and
// keeps all other text.
func UpdateRoots(file string, roots []*x509.Certificate, retired []byte) error {
	return updateRoots(file, roots, retired, func([]byte) error { return nil })
}

// copyPause is how long a file that is in use must stay the same before it is replaced. Nothing else shows that
// `cat a b >file` is between its two parts.
const copyPause = 200 * time.Millisecond

// awaitCopy lets an operator finish copying the CAFile, whose content is old. If the holder replaced it meanwhile, the
// rest of the copy would go to a deleted file, and the roots of other CAs would be lost.
func (h *Holder) awaitCopy(old []byte) error {
	if _, err := identity.ParseCertificates(h.CAFile, old); err != nil {
		return fmt.Errorf("%w; unless another program is writing the file, restore it with all its roots", err)
	}

	tick.Pause(context.Background(), copyPause)
	return nil
}

// updateRoots calls beforeChange if the file exists and needs a change. It begins again if another program changes the
// file meanwhile.
func updateRoots(file string, roots []*x509.Certificate, retired []byte, beforeChange func(old []byte) error) error {
	const tries = 3

	// Several processes may share the file and hold no common lock, so the temporary name is random.
	file = identity.ResolveLinks(file)
	temporary := file + "." + rand.Text() + ".tmp"
	defer safefile.Remove(temporary)

	for range tries {
		old, err := safefile.ReadFile(file)
		exists := !errors.Is(err, os.ErrNotExist)
		if err != nil && exists {
			return err
		}

		text := WithRoots(old, roots, retired)
		if bytes.Equal(text, old) {
			return nil
		}

		if exists {
			if err := beforeChange(old); err != nil {
				return err
			}
		}
		if err := writeNew(temporary, text, modelOf(file), 0o644); err != nil {
			return err
		}

		current, err := safefile.ReadFile(file)
		if exists == (err == nil) && bytes.Equal(current, old) {
			return durable.Rename(temporary, file)
		}
	}

	return fmt.Errorf("another program keeps changing %s; try again when it has finished", file)
}

// WithRoots returns the PEM text old without the retired certificates, and with the roots that it lacks appended.
// retired is a concatenation of key hashes.
func WithRoots(old []byte, roots []*x509.Certificate, retired []byte) (text []byte) {
	old = identity.CleanPEM(old)
	missing := slices.Clone(roots)
	for block, rest := pem.Decode(old); block != nil; block, rest = pem.Decode(rest) {
		keep := true
		if c, err := identity.ParseCertificates("", pem.EncodeToMemory(block)); err == nil {
			key := identity.SPKIHash(c[0])
			keep = !bytes.Contains(retired, key[:])
			missing = slices.DeleteFunc(missing, c[0].Equal)
		}
		if keep {
			// Copy the original bytes, which keeps any comment before the block.
			text = append(text, old[:len(old)-len(rest)]...)
		}
		old = rest
	}

	text = append(text, old...)
	if len(missing) > 0 && len(text) > 0 && text[len(text)-1] != '\n' {
		text = append(text, '\n')
	}
	return append(text, identity.CertificatesPEM(missing...)...)
}

// Combine writes the key and the chain into one file, with the owner and mode of the key's file.
func (f Files) Combine(file string) error {
	text, err := f.combined()
	if err != nil {
		return err
	}
	if old, err := safefile.ReadFile(file); bytes.Equal(old, text) || errors.Is(err, safefile.ErrLink) {
		return err
	}

	// The owner must be that of the key which was read, even if somebody exchanges the file meanwhile.
	key, model, err := readWithInfo(f.Key)
	if err != nil || !identity.IsPair(text, key) {
		return cmp.Or(err, ErrBusy)
	}

	file = identity.ResolveLinks(file)
	return writeVia(file+".tmp", file, text, model, 0o600)
}
