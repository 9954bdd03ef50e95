package identity

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// listFolder keeps revocation lists through restarts, one in each file. The empty name keeps nothing.
//
//	Issuer: "CN=Example Issuing"           These lines are for people.
//	Number: 7
//	Issued: 2027-01-02T10:00:00Z
//	Source: "http://vault:8200/..."        These are read again: keptList.source,
//	Fetched: "http://vault:8200/..."       and a line for each of keptList.fetchedFrom.
//	-----BEGIN X509 CRL----- ...
//	-----BEGIN CERTIFICATE----- ...        The signer, once it is known.
//
// The folder is the truth: the operator drops a list by removing its file, and can add one from another node.
type listFolder string

// After a rollback, a release that refuses delta CRLs must not find one among its files.
const (
	completeSuffix = ".pem"
	deltaSuffix    = ".delta"
)

// load returns the lists that have a file, and those of known that were never saved. It reads only the files that are
// new or have changed.
func (f listFolder) load(known []*keptList) (lists []*keptList, _ error) {
	if f == "" {
		return known, nil
	}

	files, err := f.files()
	if err != nil {
		return known, err
	}

	for _, l := range known {
		i := slices.IndexFunc(files, l.isIn)
		if i >= 0 {
			files = slices.Delete(files, i, i+1)
		}
		if i >= 0 || l.file == nil {
			lists = append(lists, l)
		}
	}

	var errs []error
	for _, file := range files {
		l, err := f.read(file)
		if err == nil {
			lists = append(lists, l)
			continue
		}

		// A file that is being copied, or was damaged, must not lift what it had.
		errs = append(errs, fmt.Errorf("%w; copy the file from another node, or remove it to drop its revocations", err))
		if i := slices.IndexFunc(known, func(l *keptList) bool { return l.fileName() == file.Name() }); i >= 0 {
			lists = append(lists, known[i])
		}
	}

	return lists, errors.Join(errs...)
}

// files returns the files of the lists, the oldest first.
func (f listFolder) files() (files []fs.FileInfo, _ error) {
	entries, err := os.ReadDir(string(f))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	for _, entry := range entries {
		info, err := entry.Info()
		switch suffix := filepath.Ext(entry.Name()); {
		case errors.Is(err, fs.ErrNotExist) || suffix != completeSuffix && suffix != deltaSuffix:
		case err != nil:
			return nil, err
		default:
			files = append(files, info)
		}
	}

	slices.SortStableFunc(files, func(a, b fs.FileInfo) int { return a.ModTime().Compare(b.ModTime()) })
	return files, nil
}

// fileName returns the name of the list's file, or "".
func (l *keptList) fileName() string {
	if l.file == nil {
		return ""
	}
	return l.file.Name()
}

// isIn reports whether a file is that of the list, and has not changed.
func (l *keptList) isIn(file fs.FileInfo) bool {
	return l.fileName() == file.Name() && l.file.Size() == file.Size() && l.file.ModTime().Equal(file.ModTime())
}

var (
	sourceLine  = regexp.MustCompile(`(?m)^Source: (".*")$`)
	fetchedLine = regexp.MustCompile(`(?m)^Fetched: (".*")$`)
)

func (f listFolder) read(file fs.FileInfo) (*keptList, error) {
	// The file is larger than its source, so the limit of readFile does not apply.
	path := filepath.Join(string(f), file.Name())
	text, err := safefile.ReadFile(path)
	if err != nil {
		return nil, err
	}

	lists, err := parseLists(path, text)
	if err != nil {
		return nil, err
	}
	if len(lists) != 1 {
		return nil, fmt.Errorf("%s: the file has %d revocation lists instead of one", path, len(lists))
	}

	l := &keptList{revocationList: lists[0], file: file}
	if line := sourceLine.FindSubmatch(text); line != nil {
		l.source, _ = strconv.Unquote(string(line[1])) // An unknown source counts as one that is gone.
	}
	for _, line := range fetchedLine.FindAllSubmatch(text, -1) {
		if source, err := strconv.Unquote(string(line[1])); err == nil {
			l.fetchedFrom = append(l.fetchedFrom, source)
		}
	}

	if !strings.Contains(string(text), "\n-----BEGIN CERTIFICATE-----") {
		return l, nil
	}

	signers, err := ParseCertificates(path, text)
	if err == nil && !l.signedBy(signers[0]) {
		err = fmt.Errorf("%s: the certificate in the file has not signed its list", path)
	}

	l.savedSigner = l.knownSigner()
	return l, err
}

// save writes the lists that are new, or whose signer is. Only if that succeeds does it remove the files of the earlier
// lists that are no longer kept.
func (f listFolder) save(kept, earlier []*keptList) error {
	if f == "" {
		return nil
	}

	var obsolete []string
	for _, l := range earlier {
		obsolete = append(obsolete, l.fileName())
	}

	for _, l := range kept {
		if err := f.write(l); err != nil {
			return err
		}
	}

	for _, file := range obsolete {
		if file == "" || slices.ContainsFunc(kept, func(l *keptList) bool { return l.fileName() == file }) {
			continue
		}
		if err := safefile.Remove(filepath.Join(string(f), file)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	return nil
}

func (f listFolder) write(l *keptList) error {
	// The name comes first. If the signer becomes known in between, the next call writes the file again.
	file := fileOf(l.revocationList)
	signer := l.knownSigner()
	if file == l.fileName() && !l.dirty && signer == l.savedSigner {
		return nil
	}

	// Anybody can choose the name, which must not look like the border of a PEM block.
	issuer := dashes.ReplaceAllString(l.Issuer.String(), "-")

	text := fmt.Appendf(nil, "Issuer: %q\nNumber: %v\nIssued: %s\nSource: %q\n", issuer, l.Number,
		l.ThisUpdate.UTC().Format(time.RFC3339), l.source)
	for _, source := range l.fetchedFrom {
		text = fmt.Appendf(text, "Fetched: %q\n", source)
	}

	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: l.Raw})...)
	if signer != nil {
		text = append(text, CertificatesPEM(signer)...)
	}

	if err := safefile.MkdirAll(string(f), 0o700); err != nil {
		return err
	}

	path := filepath.Join(string(f), file)
	if err := durable.ReplaceFile(path, text); err != nil {
		return err
	}

	info, err := os.Lstat(path)
	if err != nil {
		return err
	}

	l.file = info
	l.dirty = false
	l.savedSigner = signer
	return durable.SyncDir(filepath.Dir(string(f))) // The folder itself may be new.
}

// path returns the file of a list, for messages.
func (f listFolder) path(l *revocationList) string { return filepath.Join(string(f), fileOf(l)) }

var (
	dashes            = regexp.MustCompile(`-+`)
	unusualCharacters = regexp.MustCompile(`[^a-z0-9]+`)
)

// fileOf names the file of a list.
func fileOf(l *revocationList) string {
	issuer := unusualCharacters.ReplaceAllString(strings.ToLower(l.Issuer.CommonName), "-")
	issuer = strings.Trim(issuer[:min(len(issuer), 40)], "-")
	if issuer == "" {
		issuer = "ca"
	}

	if l.knownSigner() == nil {
		issuer += "-unverified"
	}

	suffix := completeSuffix
	if l.base != nil {
		suffix = deltaSuffix
	}
	return fmt.Sprintf("%s-%x%s", issuer, l.hash[:8], suffix)
}
