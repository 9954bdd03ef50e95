package storage

import "os"

// SpoilDigest replaces a SEALED file by one that says the segment holds other batches.
func SpoilDigest(name string) error {
	b, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	summary, err := parseSummary(b)
	if err != nil {
		return err
	}
	summary.Contents.Digest[0]++
	return os.WriteFile(name, summary.append(nil), 0o600)
}
